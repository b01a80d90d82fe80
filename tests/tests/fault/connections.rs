//! Proxies that alter the startup exchange, and passwords that change while the stream runs.

use std::os::unix::fs::PermissionsExt;

use walbraid_tests::bed::Bed;
use walbraid_tests::gateway::Gateway;
use walbraid_tests::process::run_under;
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::{CARRYING, CATALOGUE, LANE, SLOT_IN_USE, TARGET};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, d date, i interval, f float8, s text)";

#[tokio::test]
async fn values_survive_a_proxy_that_drops_parameters_and_replaces_the_pid() {
    let bed = Bed::with_tables(TABLE).await.watched();
    let (publisher, subscriber) = bed.sessions().await;
    let alter = |setting| format!("ALTER DATABASE {} SET {setting}", bed.name);
    for setting in [
        "DateStyle = 'SQL, DMY'",
        "IntervalStyle = sql_standard",
        "extra_float_digits = -5",
        "client_encoding = LATIN1",
    ] {
        publisher.run(&alter(setting)).await;
    }
    subscriber.run(&alter("client_encoding = LATIN1")).await;
    let source = Gateway::to(&bed.publisher_url, None).await;
    let target = Gateway::to(&bed.subscriber_url, None).await;
    let mut config = bed.config();
    config
        .text("publisher", "url", &source.url)
        .text("subscriber", "url", &target.url);
    let mut pipeline = bed.pipeline_with(&config).await;
    let row = "(1, '2026-03-04', '-1 day -2 hours', pi(), 'café')";
    publisher.run(&format!("INSERT INTO t VALUES {row}")).await;
    pipeline.catch_up().await;
    subscriber
        .assert_true(&format!("SELECT t = {row}::t FROM t"))
        .await;
    pipeline.succeed(&["check"]).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn sessions_that_lose_their_settings_or_share_a_backend_are_refused() {
    let bed = Bed::new().await.unwatched("nothing is applied");
    bed.both(TABLE).await;
    let pipeline = bed.run_setup(&bed.config()).await;
    for (rewrite, detail) in [
        ((", false)", ", true)"), "after it was set to"),
        (("pg_catalog.pg_backend_pid()", "7"), "is not dedicated"),
    ] {
        let gateway = Gateway::to(&bed.subscriber_url, Some(rewrite)).await;
        let url = format!("subscriber.url={}", gateway.url);
        let message = pipeline.fail(41, &["consume", "--set", &url]).await;
        message.assert_has(&["pooler", detail]);
    }
}

#[tokio::test]
async fn a_pooler_is_a_configuration_error() {
    let bed = Bed::new().await.unwatched("nothing is applied");
    bed.both(TABLE).await;
    let pipeline = bed.run_setup(&bed.config()).await;
    let shared = ("pg_catalog.pg_backend_pid()", "7");
    // An ordinary backend finds a syntax error in a replication command.
    let ordinary = ("IDENTIFY_SYSTEM", "NO_SQL");
    for (side, server, rewrite, command) in [
        ("publisher", &bed.publisher_url, shared, "setup"),
        ("publisher", &bed.publisher_url, ordinary, "produce"),
        ("subscriber", &bed.subscriber_url, shared, "status"),
    ] {
        let gateway = Gateway::to(server, Some(rewrite)).await;
        let url = format!("{side}.url={}", gateway.url);
        let message = pipeline.fail(2, &[command, "--set", &url]).await;
        assert!(message.contains("instead of a pooler"), "{message}");
    }
}

/// Threads of a Kafka client can still run then. glibc's loader logs the handlers that it calls.
#[tokio::test]
async fn a_command_ends_without_the_exit_handlers_of_libraries() {
    let bed = Bed::new().await.unwatched("nothing is applied");
    let pipeline = bed.not_set_up(&bed.config());
    let outcome = run_under(&[("LD_DEBUG", "files")], &pipeline.config, &["status"]).await;
    let log = outcome.expect(37).stderr;
    assert!(!log.contains("calling fini"), "{log}");
}

/// The producer's password is in the configuration file, the consumer's in a password file.
#[tokio::test]
async fn running_processes_retry_a_refused_login_and_reread_the_password() {
    let bed = Bed::new().await.watched();
    let role = &bed.name;
    bed.both(TABLE).await;
    bed.both(&format!(
        "CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'first-secret'"
    ))
    .await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let passfile = pipeline.config.with_file_name("passfile");
    let store = |password: &str| {
        std::fs::write(&passfile, format!("*:*:*:*:{password}\n")).unwrap();
        std::fs::set_permissions(&passfile, PermissionsExt::from_mode(0o600)).unwrap();
        let [source, target] =
            [&bed.publisher_url, &bed.subscriber_url].map(|url| url.split_once('@').unwrap().1);
        let source = format!("postgres://{role}:{password}@{source}");
        let target = format!("postgres://{role}@{target}?passfile={}", passfile.display());
        let mut config = bed.config();
        config
            .text("publisher", "url", &source)
            .text("subscriber", "url", &target);
        bed.write(&config, "walbraid");
    };
    store("wrong");
    pipeline.fail(11, &["consume"]).await;
    pipeline.fail(11, &["produce"]).await;

    store("first-secret");
    pipeline.start();
    pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
    pipeline.consumer().expect(&[LANE, CATALOGUE, TARGET]);
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    subscriber.await_true("SELECT count(*) = 1 FROM t").await;

    let refused = "password authentication failed";
    pipeline.producer().expect_in_log(refused);
    pipeline
        .consumer()
        .expect_in_log(refused)
        .expect_event("lock_query_failed");
    bed.both(&format!("ALTER ROLE {role} PASSWORD 'second-secret'"))
        .await;
    bed.both(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
    ))
    .await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.producer().wait_for_log(refused).await;
    pipeline.consumer().wait_for_log(refused).await;

    store("second-secret");
    pipeline.catch_up_equal(&bed).await;
    assert_eq!(pipeline.producer().count_in_log("-secret"), 0);
    assert_eq!(pipeline.consumer().count_in_log("-secret"), 0);
    pipeline.terminate().await;
    bed.both(&format!("DROP ROLE {role}")).await;
}

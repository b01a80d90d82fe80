//! A subscriber whose role owns the database but may not execute the replication origin functions,
//! as on managed PostgreSQL.

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::text::AssertText;

const WARNING: &str = "without replication origins";

/// Creates table `t` and the owner's role. Returns the role and a configuration that uses it.
async fn owner(bed: &Bed) -> (String, Config) {
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let (database, role) = (&bed.name, format!("{}_owner", bed.name));
    let create = format!(
        "LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;
         CREATE ROLE {role} LOGIN PASSWORD '{role}';
         GRANT SET ON PARAMETER session_replication_role TO {role};
         ALTER DATABASE {database} OWNER TO {role};
         ALTER TABLE t OWNER TO {role}"
    );
    bed.run_on_subscriber(&create).await;
    let login = format!("{role}:{role}@");
    let mut config = bed.config();
    config.text(
        "subscriber",
        "url",
        &bed.subscriber_url.replace("postgres@", &login),
    );
    (role, config)
}

async fn drop_owner(bed: &Bed, role: &str) {
    let drop = format!(
        "LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;
         REASSIGN OWNED BY {role} TO postgres; DROP OWNED BY {role}; DROP ROLE {role}"
    );
    bed.run_on_subscriber(&drop).await;
}

async fn has_origins(bed: &Bed) -> bool {
    let sql = "SELECT count(*) > 0 FROM pg_replication_origin o, pg_database d
               WHERE d.datname = current_database()
                 AND starts_with(o.roname, 'walbraid_' || d.oid || '_')";
    bed.subscriber().await.holds(sql).await
}

#[tokio::test]
async fn every_command_works_and_check_says_what_is_disabled() {
    let bed = Bed::new()
        .await
        .without(&["consumer.on_error"])
        .unwatched("the role owns one table");
    let (role, mut config) = owner(&bed).await;
    config.set("consumer", "workers", 3);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("origins_not_permitted");
    let (publisher, subscriber) = bed.sessions().await;
    for id in 0..50 {
        publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
    }
    pipeline.catch_up_equal(&bed).await;
    assert!(!has_origins(&bed).await);
    assert_eq!(
        pipeline
            .consumer()
            .count_in_log(event("origins_not_permitted")),
        1
    );
    pipeline.succeed(&["status"]).await;
    let report = pipeline.succeed(&["check"]).await.stdout;
    report.assert_has(&[WARNING, "two-way", "GRANT EXECUTE ON FUNCTION"]);

    // The rollback of a refused row calls no origin function either.
    pipeline.expect_damage();
    subscriber.run("INSERT INTO t VALUES (50)").await;
    publisher.run("INSERT INTO t VALUES (50)").await;
    let message = pipeline.consumer().stops(27).await;
    assert!(message.contains("t_pkey"), "{message}");
    subscriber.run("DELETE FROM t WHERE id = 50").await;

    // The same stream starts to use origins once the privileges are there.
    let (_, grant) = report.split_once("GRANT EXECUTE").unwrap();
    let (grant, _) = grant.split_once(';').unwrap();
    subscriber.run(&format!("GRANT EXECUTE{grant}")).await;
    pipeline.spawn_consumer().await_event("lane_taken").await;
    pipeline.reason_of("running").await;
    pipeline.catch_up_equal(&bed).await;
    assert!(has_origins(&bed).await);
    pipeline.terminate().await;
    pipeline.succeed(&["teardown"]).await;
    assert!(!has_origins(&bed).await);
    drop_owner(&bed, &role).await;
}

#[tokio::test]
async fn two_way_replication_and_a_restored_copy_are_refused() {
    let bed = Bed::new()
        .await
        .without(&["consumer.on_error"])
        .unwatched("nothing is replicated");
    let (role, config) = owner(&bed).await;
    let pipeline = bed.run_setup(&config).await;
    for command in ["check", "consume"] {
        let arguments = [command, "--set", "publisher.origin=none"];
        let outcome = pipeline.exit_with(12, &arguments).await;
        let output = outcome.stdout + &outcome.stderr;
        assert!(output.contains("two-way"), "{command}: {output}");
    }

    // A restore from a dump recreates every table.
    let restore = format!(
        "SET ROLE {role};
         ALTER TABLE walbraid.lanes RENAME TO dumped;
         CREATE TABLE walbraid.lanes (LIKE walbraid.dumped INCLUDING ALL);
         INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE TABLE walbraid.dumped"
    );
    bed.run_on_subscriber(&restore).await;
    let refused = pipeline.exit_with(37, &["consume"]).await.stderr;
    assert!(refused.contains("anchor"), "{refused}");
    pipeline.succeed(&["teardown"]).await;
    let is_gone = "SELECT to_regnamespace('walbraid') IS NULL";
    assert!(bed.subscriber().await.holds(is_gone).await);
    drop_owner(&bed, &role).await;
}

/// The WAL writer is so slow that only the consumer's own flush can save the row.
#[tokio::test]
async fn what_is_reported_as_flushed_survives_a_crash() {
    let bed = Bed::on(Stack::own(18, 18).await)
        .await
        .unwatched("the role owns one table");
    let (_, config) = owner(&bed).await;
    let subscriber = bed.subscriber().await;
    for lazy in ["wal_writer_delay = '10s'", "wal_writer_flush_after = '1GB'"] {
        subscriber.run(&format!("ALTER SYSTEM SET {lazy}")).await;
    }
    subscriber.run("SELECT pg_reload_conf()").await;
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("origins_not_permitted");
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    let is_flushed = "SELECT EXISTS (SELECT FROM t, walbraid.lanes
        WHERE flushed_lsn >= (SELECT max(end_lsn) FROM walbraid.progress))";
    subscriber.await_true(is_flushed).await;
    pipeline.kill_consumer().await;
    bed.stack.kill(Server::Subscriber).await;
    bed.stack.start(Server::Subscriber).await;
    bed.assert_equal().await;
    pipeline.terminate().await;
}

//! A hosted registry, imitated by a mock: logins, rate limits, contexts, fixed rules, data loss.

use serde_json::json;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::front::Front;
use walbraid_tests::process::run;
use walbraid_tests::registry::set_compatibility;
use walbraid_tests::service::Service;
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::{CARRYING, SCHEMA};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

async fn hosted() -> (Bed, Service, Config) {
    let bed = Bed::new().await.unwatched("the tests count subjects");
    bed.both(TABLE).await;
    let registry = Service::start("hosted_mock", &[]).await;
    registry.call(json!(["accept", "Bearer first-token"])).await;
    let mut config = bed.config();
    config
        .text("registry", "url", registry.address("registry"))
        .text("registry", "ca_file", &registry.path("tls/ca.crt"))
        .text("registry", "cert_file", &registry.path("tls/client.crt"))
        .text("registry", "key_file", &registry.path("tls/client.key"));
    (bed, registry, config)
}

fn start_producer(pipeline: &mut Pipeline) {
    pipeline.start_producer();
    pipeline.producer().expect_event("compatibility_not_set");
}

async fn start(bed: &Bed, config: &Config) -> Pipeline {
    let mut pipeline = bed.pipeline_with(config).await;
    pipeline.producer().expect_event("compatibility_not_set");
    publish(bed, "INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    pipeline
}

/// Runs `sql` and waits until its changes are in the topic.
async fn publish(bed: &Bed, sql: &str) {
    let publisher = bed.publisher().await;
    publisher.run(sql).await;
    bed.until_confirmed(&publisher.value("SELECT pg_current_wal_lsn()").await)
        .await;
}

#[tokio::test]
async fn every_command_works_with_oidc_a_context_a_rate_limit_and_fixed_compatibility() {
    let (bed, registry, mut config) = hosted().await;
    config
        .text("registry", "context", "eu")
        .text("registry", "oidc_token_url", registry.address("token"))
        .text("registry", "oidc_client_id", "admin")
        .text("registry", "oidc_client_secret", "wrong")
        .text("registry", "oidc_scope", "read write");
    let message = run(&bed.write(&config, "wrong"), &["setup"])
        .await
        .stops(24);
    assert!(message.contains("invalid_client"), "{message}");
    config.text("registry", "oidc_client_secret", "client-secret");
    registry.call(json!(["throttle", 2])).await;
    let mut pipeline = start(&bed, &config).await;
    publish(&bed, "ALTER TABLE t ADD v text").await;
    publish(&bed, "INSERT INTO t VALUES (2, 'two')").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.succeed(&["check"]).await;
    pipeline.reason_of("running").await;
    let subjects = ["-value", ".public.t"].map(|end| format!(":.eu:{}{end}", bed.topic.name));
    assert_eq!(registry.call(json!(["subjects"])).await, json!(subjects));
    publish(&bed, "DROP TABLE t").await;
    pipeline.finish().await;
    pipeline.succeed(&["teardown"]).await;
    assert_eq!(registry.call(json!(["subjects"])).await, json!([]));
}

#[tokio::test]
async fn running_processes_retry_a_refused_token_and_reread_its_file() {
    let (bed, registry, mut config) = hosted().await;
    config.text(
        "registry",
        "token_file",
        &registry.write("token", "first-token"),
    );
    let mut pipeline = start(&bed, &config).await;
    pipeline.consumer().expect(&[SCHEMA]).pause();
    publish(&bed, "ALTER TABLE t ADD v int").await;
    publish(&bed, "INSERT INTO t VALUES (2)").await;
    registry
        .call(json!(["accept", "Bearer second-token"]))
        .await;
    pipeline.consumer().resume();
    bed.run_on_publisher("ALTER TABLE t ADD w int").await;
    bed.run_on_publisher("INSERT INTO t VALUES (3)").await;
    pipeline
        .producer()
        .expect(&[CARRYING])
        .wait_for_log("401 Unauthorized")
        .await;
    pipeline.consumer().wait_for_log("401 Unauthorized").await;
    let checked = pipeline.exit_with(24, &["check"]).await.stdout;
    assert!(!checked.contains("first-token"), "{checked}");
    registry.write("token", "second-token");
    pipeline.finish_equal(&bed).await;
}

/// The backlog has a definition that no longer exists, and a schema that is larger than a record.
async fn recovers_from_a_wipe(reuse_ids: bool) {
    let (bed, registry, mut config) = hosted().await;
    config
        .text("registry", "token_command", "echo first-token")
        .set("producer", "record_bytes_max", 16_384);
    let columns: Vec<String> = (0..200).map(|number| format!("ü{number} int")).collect();
    bed.both(&format!(
        "CREATE TABLE wide (id int PRIMARY KEY, {})",
        columns.join(", ")
    ))
    .await;
    let mut pipeline = start(&bed, &config).await;
    pipeline.terminate_consumer().await;
    publish(
        &bed,
        "INSERT INTO t VALUES (2); INSERT INTO wide VALUES (1)",
    )
    .await;
    publish(&bed, "ALTER TABLE t ADD v int").await;
    publish(&bed, "INSERT INTO t VALUES (3, 3)").await;
    pipeline.terminate().await;
    registry.call(json!(["wipe", reuse_ids])).await;
    pipeline
        .spawn_consumer()
        .expect(&[SCHEMA])
        .expect_event("schema_recovered")
        .await_event("schema_recovered")
        .await;
    start_producer(&mut pipeline);
    publish(
        &bed,
        "INSERT INTO wide VALUES (2); INSERT INTO t VALUES (4, 4)",
    )
    .await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_backlog_is_applied_after_a_wipe() {
    recovers_from_a_wipe(false).await;
}

#[tokio::test]
async fn a_backlog_is_applied_after_its_ids_were_reused() {
    recovers_from_a_wipe(true).await;
}

#[tokio::test]
async fn a_400_stops_the_producer_and_the_consumer_alike() {
    let bed = Bed::new().await.unwatched("nothing is applied");
    bed.both(TABLE).await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    let mut pipeline = bed
        .set_up(bed.config().text("registry", "url", &registry.url))
        .await;
    pipeline.start_producer();
    publish(&bed, "INSERT INTO t VALUES (1)").await;
    pipeline.terminate().await;
    registry.refuse("", "/", 400);
    pipeline.start_consumer();
    assert!(
        pipeline
            .consumer()
            .stops(25)
            .await
            .contains("400 Bad Request")
    );
    pipeline.start_producer();
    assert!(
        pipeline
            .producer()
            .stops(25)
            .await
            .contains("400 Bad Request")
    );
}

#[tokio::test]
async fn a_real_registry_regards_added_and_dropped_columns_as_compatible() {
    let bed = Bed::with_tables(TABLE).await.watched();
    let url = &bed.stack.addresses.registry_url;
    let registry = Front::of(url).await;
    registry.refuse("PUT", "/config/", 403);
    let mut pipeline = start(&bed, bed.config().text("registry", "url", &registry.url)).await;
    set_compatibility(
        url,
        &format!("{}.public.t", bed.topic.name),
        "FULL_TRANSITIVE",
    )
    .await;
    for change in ["ADD v int, ADD w text", "DROP v"] {
        publish(&bed, &format!("ALTER TABLE t {change}")).await;
        publish(&bed, "INSERT INTO t SELECT max(id) + 1 FROM t").await;
        pipeline.catch_up().await;
    }
    bed.assert_equal().await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn contradictory_login_settings_are_reported_without_their_values() {
    let bed = Bed::new().await.unwatched("nothing runs");
    let mut config = bed.config();
    for key in ["token", "token_command", "key_file", "headers"] {
        config.text("registry", key, "hunter2");
    }
    let message = run(&bed.write(&config, "invalid"), &["setup"])
        .await
        .expect(2)
        .stderr;
    message.assert_has(&["only one of", "registry.cert_file", "Name: value"]);
    assert!(!message.contains("hunter2"), "{message}");
}

mod long {

    use super::*;

    /// Asking the wiped registry for a table would log a warning, which fails the test.
    #[tokio::test]
    async fn many_tables_are_mapped_together_from_the_copies_in_the_topic() {
        let (bed, registry, mut config) = hosted().await;
        config.text("registry", "token_command", "echo first-token");
        let mut inserts = Vec::new();
        let mut migration = Vec::new();
        let mut later_inserts = Vec::new();
        for number in 1..=12 {
            let columns = format!("id serial PRIMARY KEY, v{number} int");
            bed.both(&format!("CREATE TABLE t{number} ({columns})"))
                .await;
            inserts.push(format!("INSERT INTO t{number} VALUES (5000, {number})"));
            migration.push(format!("ALTER TABLE t{number} RENAME v{number} TO old"));
            migration.push(format!("ALTER TABLE t{number} ADD v{number} text"));
            later_inserts.push(format!("INSERT INTO t{number} VALUES (900000, 0, 'new')"));
        }
        let mut pipeline = start(&bed, &config).await;
        pipeline.terminate_consumer().await;
        for statements in [inserts, migration, later_inserts] {
            publish(&bed, &statements.join("; ")).await;
        }
        pipeline.terminate().await;
        registry.call(json!(["wipe", false])).await;
        pipeline.start_consumer();
        let subscriber = bed.subscriber().await;
        let has_rows = "SELECT count(*) = 2 FROM t12";
        subscriber.await_true(has_rows).await;
        let is_raised = "SELECT nextval('t7_id_seq') > 900000";
        subscriber.assert_true(is_raised).await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_running_producer_refills_a_wiped_registry() {
        let (bed, registry, mut config) = hosted().await;
        // "u:p" in Base64.
        registry.call(json!(["accept", "Basic dTpw"])).await;
        config.text("registry", "username", "u").text(
            "registry",
            "password_file",
            &registry.write("password", "p"),
        );
        let mut pipeline = start(&bed, &config).await;
        let subjects = registry.call(json!(["subjects"])).await;
        registry.call(json!(["wipe", true])).await;
        pipeline
            .producer()
            .expect(&[CARRYING])
            .recovers(CARRYING, 1..=1)
            .await;
        assert_eq!(registry.call(json!(["subjects"])).await, subjects);
        publish(&bed, "INSERT INTO t VALUES (2)").await;
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn a_restarted_producer_reuses_no_ids_of_a_wiped_registry() {
        let (bed, registry, mut config) = hosted().await;
        config.text("registry", "token_command", "echo first-token");
        let create = |number| format!("CREATE TABLE t{number} (id serial PRIMARY KEY);");
        bed.both(&String::from_iter((0..40).map(create))).await;
        let insert = |number| format!("INSERT INTO t{number} DEFAULT VALUES;");
        let inserts = String::from_iter((0..40).map(insert));
        let mut pipeline = bed.run_setup(&config).await;
        // Without `reuse_ids` the mock counts from 1 again, so the envelope gets its old id.
        for loss in [
            json!(["wipe", false]),
            json!(["wipe", false]),
            json!(["wipe", true]),
            json!(["forget", format!("{}.public.t36", bed.topic.name)]),
        ] {
            registry.call(loss).await;
            start_producer(&mut pipeline);
            publish(&bed, &inserts).await;
            pipeline.terminate().await;
            let subjects = registry.call(json!(["subjects"])).await;
            assert_eq!(subjects.as_array().unwrap().len(), 41);
        }
    }
}

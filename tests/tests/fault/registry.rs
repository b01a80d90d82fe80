//! The Schema Registry away when a schema is needed, failing, or refusing one.

mod providers;

use walbraid_tests::bed::Bed;
use walbraid_tests::front::Front;
use walbraid_tests::log::event;
use walbraid_tests::process::run;
use walbraid_tests::registry::set_compatibility;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::trouble::{CARRYING, SCHEMA};

/// Requests refused that show that it is tried again.
const TRIES: usize = 4;

#[tokio::test]
async fn a_new_table_waits_for_the_registry() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)")
        .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO a VALUES (1)").await;
    pipeline.catch_up().await;
    pipeline.producer().expect(&[CARRYING]);
    bed.stack.kill(Server::Registry).await;
    publisher.run("INSERT INTO b VALUES (1)").await;
    pipeline
        .producer()
        .wait_for_log(event("retry_started").with("egistry"))
        .await;
    publisher.run("INSERT INTO a VALUES (2)").await;
    bed.stack.start(Server::Registry).await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_consumer_that_knows_no_schema_waits_for_the_registry() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE a (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO a VALUES (1)").await;
    pipeline.catch_up().await;
    publisher.run("INSERT INTO a VALUES (2)").await;
    bed.stack.stop(Server::Registry).await;
    pipeline.restart_consumer().await;
    pipeline.consumer().expect(&[SCHEMA]);
    publisher.run("INSERT INTO a VALUES (3)").await;
    pipeline
        .consumer()
        .wait_for_log(event("retry_started").with("egistry"))
        .await;
    bed.stack.start(Server::Registry).await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.consumer().recovers(SCHEMA, 1..=1).await;
    pipeline.terminate().await;
}

/// It answers what `status` asks, and the producer keeps its slot: all looks well.
#[tokio::test]
async fn a_producer_that_writes_nothing_while_the_publisher_goes_on_is_told() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE a (id int PRIMARY KEY)").await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    let mut config = bed.config();
    config.text("registry", "url", &registry.url);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    pipeline.producer().expect(&[CARRYING]);
    registry.refuse("POST", "/subjects/", 500);
    bed.run_on_publisher("INSERT INTO a VALUES (1)").await;
    registry.refused(1).await;
    let reason = pipeline.reason_of("retrying").await;
    assert!(reason.contains("has written nothing for"), "{reason}");
    registry.pass();
    pipeline.catch_up().await;
    assert_eq!(pipeline.reason_of("running").await, "");
    bed.assert_equal().await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_registry_that_answers_5xx_is_waited_for_at_the_start_and_in_mid_run() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)")
        .await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    let mut config = bed.config();
    config.text("registry", "url", &registry.url);
    let file = bed.write(&config, "refused");
    registry.refuse("", "/", 503);
    let message = run(&file, &["setup"]).await.stops(24);
    assert!(message.contains("503"), "{message}");
    assert!(
        !message.contains("teardown"),
        "it made something: {message}"
    );
    let checked = run(&file, &["check"]).await.expect(24);
    assert!(checked.stdout.contains("503"), "{}", checked.stdout);

    registry.pass();
    let mut pipeline = bed.set_up(&config).await;
    registry.refuse("", "/", 503);
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO a VALUES (1)").await;
    let written = publisher.value("SELECT pg_current_wal_lsn()").await;
    pipeline.spawn_producer().expect(&[CARRYING]);
    registry.refused(TRIES).await;
    registry.pass();
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    // Its table is registered by then, and the producer asks for nothing more.
    bed.until_confirmed(&written).await;

    registry.refuse("GET", "/schemas/", 500);
    pipeline.spawn_consumer().expect(&[SCHEMA]);
    registry.refused(TRIES).await;
    registry.pass();
    pipeline.catch_up().await;
    pipeline.consumer().recovers(SCHEMA, 1..=1).await;

    registry.refuse("POST", "/subjects/", 502);
    publisher.run("INSERT INTO b VALUES (1)").await;
    registry.refused(TRIES).await;
    publisher.run("INSERT INTO a VALUES (2)").await;
    registry.pass();
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 2..=2).await;
    pipeline.terminate().await;
}

/// What setup finds only when it writes leaves a slot, of which it speaks.
#[tokio::test]
async fn a_setup_that_fails_at_the_end_says_what_stays_and_teardown_removes_it() {
    let bed = Bed::new().await.unwatched("nothing runs");
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    let mut config = bed.config();
    config.text("registry", "url", &registry.url);
    let file = bed.write(&config, "walbraid");
    registry.refuse("POST", "/subjects/", 503);
    let left = run(&file, &["setup"]).await.expect(24).stderr;
    assert!(left.contains("retains WAL on the publisher"), "{left}");
    assert!(left.contains("walbraid teardown"), "{left}");
    let removed = run(&file, &["teardown"]).await.expect(0).stdout;
    for what in ["slot", "topic", "stream", "schema"] {
        assert!(removed.contains(&format!("removed {what}")), "{removed}");
    }
}

/// A registry that keeps its own rules: the compatibility of a subject is not ours to set. Its
/// other address leads nowhere, which hides nothing that it says.
#[tokio::test]
async fn a_schema_that_the_registry_refuses_stops_by_its_subject_and_goes_on_when_it_is_taken() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    registry.refuse("PUT", "/config/", 405);
    let mut config = bed.config();
    let addresses = format!("{},http://127.0.0.1:1", registry.url);
    config.text("registry", "url", &addresses);
    let mut pipeline = bed.pipeline_with(&config).await;
    // Said once for each subject, when it is made.
    pipeline.producer().expect_event("compatibility_not_set");
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1, 1)").await;
    pipeline.catch_up().await;

    let subject = format!("{}.public.t", bed.topic.name);
    set_compatibility(&bed.stack.addresses.registry_url, &subject, "BACKWARD").await;
    publisher.run("ALTER TABLE t ALTER v TYPE text").await;
    publisher.run("INSERT INTO t VALUES (2, 'two')").await;
    let message = pipeline.producer().stops(25).await;
    for part in [&subject, "409", "DETAIL:  ", "HINT:  "] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    let message = pipeline.fail(4, &["wait", "--timeout", "60"]).await;
    assert!(message.contains(&subject), "{message}");
    let reason = pipeline.reason_of("stopped").await;
    assert!(reason.contains(&subject), "{reason}");

    set_compatibility(&bed.stack.addresses.registry_url, &subject, "NONE").await;
    pipeline
        .spawn_producer()
        .expect_event("compatibility_not_set")
        .await_event("lanes_claimed")
        .await;
    pipeline.catch_up().await;

    registry.refuse("POST", "/subjects/", 403);
    publisher.run("ALTER TABLE t ADD w int").await;
    publisher.run("INSERT INTO t VALUES (3, 'three', 3)").await;
    let message = pipeline.producer().stops(24).await;
    for part in ["403", "DETAIL:  ", "HINT:  "] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    registry.pass();
    pipeline.spawn_producer().await_event("lanes_claimed").await;
    pipeline.finish_equal(&bed).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_tables_compatibility_is_set_only_when_the_registry_refuses_its_schema() {
        let bed = Bed::new().await.watched();
        bed.both("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
        let url = &bed.stack.addresses.registry_url;
        let registry = Front::of(url).await;
        // A refused attempt would log a warning, which fails the test.
        registry.refuse("PUT", ".public.t", 403);
        let mut config = bed.config();
        config.text("registry", "url", &registry.url);
        let mut pipeline = bed.pipeline_with(&config).await;
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1, 1)").await;
        pipeline.catch_up().await;

        registry.pass();
        set_compatibility(url, &format!("{}.public.t", bed.topic.name), "BACKWARD").await;
        publisher.run("ALTER TABLE t ALTER v TYPE text").await;
        publisher.run("INSERT INTO t VALUES (2, 'two')").await;
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn a_restarted_producer_reuses_ids_until_the_registry_gives_another() {
        let bed = Bed::new()
            .await
            .unwatched("the consumer starts after the faults");
        let for_all = |sql: &str| {
            let names = (0..40).map(|number| format!("t{number}"));
            String::from_iter(names.map(|name| sql.replace("NAME", &name)))
        };
        bed.both(&for_all("CREATE TABLE NAME (id serial PRIMARY KEY);"))
            .await;
        let registry = Front::of(&bed.stack.addresses.registry_url).await;
        let mut config = bed.config();
        config.text("registry", "url", &registry.url);
        let mut pipeline = bed.set_up(&config).await;
        let publisher = bed.publisher().await;
        let publish = async || {
            publisher
                .run(&for_all("INSERT INTO NAME DEFAULT VALUES;"))
                .await;
            let written = publisher.value("SELECT pg_current_wal_lsn()").await;
            bed.until_confirmed(&written).await;
        };
        pipeline.start_producer();
        publish().await;
        pipeline.terminate().await;

        registry.refuse("POST", ".public.t39/", 403);
        pipeline.spawn_producer().expect(&[CARRYING]);
        publish().await;
        registry.answer("POST", ".public.t39/", 200, r#"{"id":0}"#.to_owned());
        registry.refused(1).await;
        registry.pass();
        pipeline.producer().recovers(CARRYING, 1..=1).await;
        publish().await;
        pipeline.start_consumer();
        pipeline.finish_equal(&bed).await;
    }
}

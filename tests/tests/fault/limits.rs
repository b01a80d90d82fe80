//! What a publisher has not, or not enough of: `wal_level`, slots, walsenders, kept WAL.
//!
//! These are settings of a whole server that only a restart changes, so the tests hold the stack
//! whose servers may be stopped.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::SLOT_IN_USE;
use walbraid_tests::wait::eventually;
use walbraid_tests::walsender::Walsender;

/// `setup` stops with `code`, and `check` finds the same; the message names `words` and a remedy.
async fn refused(pipeline: &Pipeline, code: i32, words: &str) {
    let message = pipeline.fail(code, &["setup"]).await;
    message.assert_has(&[words, "HINT:  "]);
    let found = pipeline.exit_with(code, &["check"]).await.stdout;
    found.assert_has(&[words, "HINT:  "]);
}

async fn walsenders(publisher: &Session) -> String {
    let count = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender'";
    publisher.value(count).await
}

#[tokio::test]
async fn a_publisher_without_logical_wal_a_free_slot_or_a_free_walsender_is_refused_by_name() {
    let bed = Bed::on(Stack::exclusive().await)
        .await
        .unwatched("the publisher cannot be streamed from until the end");
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.not_set_up(&bed.config());
    bed.stack
        .configure_publisher(&[("wal_level", "replica")])
        .await;
    refused(&pipeline, 13, "wal_level").await;

    let enough = [
        ("wal_level", "logical"),
        ("max_replication_slots", "3"),
        ("max_wal_senders", "3"),
    ];
    bed.stack.configure_publisher(&enough).await;
    let publisher = bed.publisher().await;
    let others = "SELECT pg_create_physical_replication_slot('other_' || i)
         FROM generate_series(1, 3) i";
    publisher.run(others).await;
    refused(&pipeline, 14, "slot").await;
    publisher
        .run("SELECT pg_drop_replication_slot('other_' || i) FROM generate_series(1, 3) i")
        .await;

    let taken = Walsender::take_all(&bed.publisher_url).await;
    refused(&pipeline, 14, "max_wal_senders").await;
    free(taken, &publisher).await;
    pipeline.succeed(&["setup"]).await;

    publisher.run("INSERT INTO t VALUES (1)").await;
    let taken = Walsender::take_all(&bed.publisher_url).await;
    pipeline.start_producer();
    let waits = event("retry_started").with("max_wal_senders");
    pipeline.producer().expect_in_log(waits.clone());
    pipeline.producer().wait_for_log(waits).await;
    drop(taken);
    pipeline.producer().await_event("lanes_claimed").await;
    pipeline.start_consumer();
    pipeline.catch_up().await;

    // One of them is the producer's own, whose client is gone: that one will be free.
    let _taken = Walsender::take_all(&bed.publisher_url).await;
    let frozen = pipeline.producer.take().unwrap();
    frozen.pause();
    pipeline.spawn_producer().expect(&[SLOT_IN_USE]);
    // The old walsender releases the slot before it exits, and a retry can fall in between.
    pipeline.producer().expect_in_log("max_wal_senders");
    pipeline.producer().await_event("slot_in_use").await;
    frozen.kill().await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.finish_equal(&bed).await;
}

async fn free(taken: Vec<Walsender>, publisher: &Session) {
    assert!(!taken.is_empty());
    drop(taken);
    eventually("the walsenders are free", async || {
        walsenders(publisher).await == "0"
    })
    .await;
}

#[tokio::test]
async fn a_slot_whose_wal_was_removed_stops_by_name_until_the_stream_is_made_anew() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    bed.stack
        .configure_publisher(&[("max_slot_wal_keep_size", "1MB")])
        .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (0)").await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    let status = format!(
        "SELECT wal_status FROM pg_replication_slots WHERE slot_name = '{}'",
        bed.name
    );
    let mut id = 0;
    eventually("the slot is lost", async || {
        id += 1;
        publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
        publisher.run("SELECT pg_switch_wal()").await;
        publisher.run("CHECKPOINT").await;
        publisher.value(&status).await == "lost"
    })
    .await;
    // Nobody needs to start a producer to learn it.
    let message = pipeline.fail(4, &["wait", "--timeout", "60"]).await;
    assert!(message.contains("is lost"), "{message}");
    let reason = pipeline.reason_of("stopped").await;
    assert!(reason.contains("is lost"), "{reason}");

    let message = pipeline.spawn_producer().stops(18).await;
    for part in [&bed.name, "is lost", "DETAIL:  ", "HINT:  "] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    pipeline.producer = None;
    let message = pipeline.fail(4, &["wait", "--timeout", "60"]).await;
    assert!(message.contains("is lost"), "{message}");
    let reason = pipeline.reason_of("stopped").await;
    assert!(reason.contains("is lost"), "{reason}");
    let found = pipeline.exit_with(18, &["check"]).await.stdout;
    assert!(found.contains("is lost"), "{found}");
    pipeline.terminate().await;

    // The first copy of the new stream brings the rows.
    pipeline.succeed(&["teardown"]).await;
    bed.run_on_subscriber("TRUNCATE t").await;
    let mut pipeline = bed.pipeline().await;
    publisher
        .run(&format!("INSERT INTO t VALUES ({id} + 1)"))
        .await;
    pipeline.finish_equal(&bed).await;
}

/// Every place for an origin that is free on the subscriber but so many.
async fn leave_origins(subscriber: &Session, free: u32) {
    let take = format!(
        "DO $$ DECLARE taken int := 0; BEGIN
             LOOP
                 BEGIN
                     PERFORM pg_replication_origin_create('taken_' || taken + 1);
                     PERFORM pg_replication_origin_advance('taken_' || taken + 1, '0/1');
                 EXCEPTION WHEN configuration_limit_exceeded THEN EXIT;
                 END;
                 taken := taken + 1;
             END LOOP;
             PERFORM pg_replication_origin_drop('taken_' || i)
             FROM generate_series(taken - {free} + 1, taken) i;
         END $$"
    );
    subscriber.run(&take).await;
}

async fn give_origins_back(subscriber: &Session) {
    let drop = "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin
         WHERE roname LIKE 'taken\\_%'";
    subscriber.run(drop).await;
}

#[tokio::test]
async fn a_start_with_too_few_origins_goes_on_with_those_that_there_are() {
    // The consumer of a first copy would already have created its origins.
    let bed = Bed::on(Stack::exclusive().await)
        .await
        .without(&["consumer.on_error", "snapshot.mode"])
        .watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config.set("consumer", "workers", 8);
    let mut pipeline = bed.produce_with(&config).await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run("INSERT INTO t VALUES (1)").await;

    leave_origins(&subscriber, 0).await;
    let message = pipeline.spawn_consumer().stops(39).await;
    for part in ["replication origin", "HINT:  "] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    give_origins_back(&subscriber).await;

    leave_origins(&subscriber, 3).await;
    pipeline.spawn_consumer().expect_event("worker_not_added");
    pipeline.catch_up_equal(&bed).await;
    let workers = format!(
        "SELECT count(*) FROM pg_stat_activity
         WHERE application_name LIKE 'walbraid {} 0 worker %'",
        bed.name
    );
    assert_eq!(subscriber.value(&workers).await, "3");
    give_origins_back(&subscriber).await;
    pipeline.terminate().await;
}

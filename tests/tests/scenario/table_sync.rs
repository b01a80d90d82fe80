//! The subscriber's side of table copies: parking, loading, staging and the handover.

mod busy;
mod commands;
mod copier;
mod copy;
mod first_copy;
mod invalid_text;
mod long;
mod other_writers;
mod own_rows;
mod refusals;
mod shared_tables;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;
use walbraid_tests::watch::Watch;

fn initial(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .text("snapshot", "mode", "initial")
        .set("producer", "heartbeat_interval_ms", 100)
        .set("kafka", "session.timeout.ms", 3000);
    config
}

/// Waits until the table's row in `walbraid.table_sync` meets the condition.
async fn until_table(subscriber: &Session, table: &str, condition: &str) {
    let sql = format!(
        "SELECT count(*) = 1 FROM walbraid.table_sync WHERE table_name = '{table}' AND {condition}"
    );
    subscriber.await_true(&sql).await;
}

/// Blocks writes to a table of the subscriber until the returned session is dropped.
async fn block_writes(bed: &Bed, table: &str) -> Session {
    let session = bed.subscriber().await;
    session
        .run(&format!("BEGIN; LOCK {table} IN EXCLUSIVE MODE"))
        .await;
    session
}

async fn resync(pipeline: &Pipeline, table: &str) {
    pipeline.succeed(&["resync", table, "--yes"]).await;
}

/// Waits for the copies, and checks the result and that no row values are left behind.
async fn assert_synchronized(bed: &Bed, pipeline: &Pipeline) {
    pipeline.catch_up_equal(bed).await;
    let is_clean = "SELECT NOT EXISTS (TABLE walbraid.parked) AND NOT EXISTS (
                        TABLE walbraid.copy_chunks) AND NOT EXISTS (TABLE walbraid.out_of_sync)";
    assert!(bed.subscriber().await.holds(is_clean).await);
}

#[tokio::test]
async fn a_first_copy_catches_up_with_every_kind_of_table() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE TYPE mood AS ENUM ('ok', 'sad');
         CREATE TABLE keyless (n int, m mood, b bytea); ALTER TABLE keyless REPLICA IDENTITY FULL;
         CREATE TABLE part (id int PRIMARY KEY) PARTITION BY RANGE (id);
         CREATE TABLE low PARTITION OF part FOR VALUES FROM (0) TO (50);
         CREATE TABLE high PARTITION OF part DEFAULT;
         CREATE TABLE empty (id int PRIMARY KEY REFERENCES part)",
    )
    .await;
    publisher
        .run(
            r#"ALTER PUBLICATION everything SET (publish_via_partition_root);
               CREATE TABLE "it's" (id int PRIMARY KEY, twice int, v text);
               INSERT INTO "it's" VALUES (1, 2, E'a\tb\n\\N\\.'), (2, 4, NULL), (3, 6, '');
               INSERT INTO keyless SELECT i % 5, 'ok', '\x00ff' FROM generate_series(1, 20) i;
               INSERT INTO part SELECT generate_series(1, 99)"#,
        )
        .await;
    subscriber
        .run(
            r#"CREATE TABLE "it's" (v text, own int NOT NULL DEFAULT 7, id bigint PRIMARY KEY,
                                    twice int GENERATED ALWAYS AS (id * 2) STORED)"#,
        )
        .await;
    let mut pipeline = bed.set_up(&initial(&bed)).await;
    // The topic and the snapshot both hold this row.
    publisher.run("INSERT INTO keyless VALUES (100)").await;
    let blocker = block_writes(&bed, r#"keyless, part, "it's""#).await;
    pipeline.start();
    subscriber
        .await_true("SELECT bool_or(state <> 'pending') FROM walbraid.table_sync")
        .await;
    publisher
        .run(
            r#"UPDATE keyless SET m = 'sad' WHERE n = 1; DELETE FROM keyless WHERE ctid = '(0,2)';
               UPDATE part SET id = 500 WHERE id = 5;
               UPDATE "it's" SET v = repeat('x', 1500000) WHERE id = 3"#,
        )
        .await;
    subscriber
        .await_true("SELECT count(DISTINCT table_id) = 3 FROM walbraid.parked")
        .await;
    drop(blocker);
    pipeline.catch_up().await;
    publisher.run("INSERT INTO keyless VALUES (101)").await;
    assert_synchronized(&bed, &pipeline).await;
    until_table(&subscriber, "keyless", "state = 'ready' AND rows = 21").await;
}

#[tokio::test]
async fn readers_and_other_tables_do_not_notice_a_resync() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE TABLE parent (id int PRIMARY KEY, v text);
         CREATE TABLE child (id int PRIMARY KEY REFERENCES parent ON DELETE CASCADE);
         INSERT INTO parent SELECT i, repeat('x', 1000) FROM generate_series(1, 3000) i",
    )
    .await;
    subscriber
        .run("UPDATE parent SET v = 'wrong' WHERE id < 10")
        .await;
    let pipeline = bed.pipeline().await;
    let is_whole = "SELECT count(*) = 3000 FROM parent";
    let watch = Watch::start(&bed.subscriber_url, is_whole).await;
    let old_reader = bed.subscriber().await;
    old_reader
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await;
    let blocker = block_writes(&bed, "parent").await;
    resync(&pipeline, "public.parent").await;
    until_table(&subscriber, "parent", "rows = 3000").await;
    publisher
        .run("UPDATE parent SET v = 'new' WHERE id = 1; INSERT INTO child VALUES (1)")
        .await;
    subscriber
        .await_true("SELECT count(*) = 1 FROM child")
        .await;
    drop(blocker);
    assert_synchronized(&bed, &pipeline).await;
    watch.finish().await;
    old_reader.assert_true(is_whole).await;
}

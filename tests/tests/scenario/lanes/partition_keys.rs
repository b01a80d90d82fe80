//! Partitioned tables that are published by their root and have keys only on their partitions.

use walbraid_tests::bed::{Bed, Pipeline};

use crate::check::table_checks::problems;

/// `identity` is applied to each partition by ALTER TABLE.
fn partitioned(name: &str, identity: &str) -> String {
    format!(
        "CREATE TABLE {name} (id int8 NOT NULL, day int, note text) PARTITION BY RANGE (day);
         CREATE TABLE {name}_1 PARTITION OF {name} FOR VALUES FROM (0) TO (40);
         CREATE TABLE {name}_rest PARTITION OF {name} DEFAULT PARTITION BY RANGE (day);
         CREATE TABLE {name}_2 PARTITION OF {name}_rest DEFAULT;
         ALTER TABLE {name}_1 {identity}; ALTER TABLE {name}_2 {identity};"
    )
}

const KEY: &str = "ADD PRIMARY KEY (id)";

async fn start(bed: &Bed) -> Pipeline {
    let by_root = "ALTER PUBLICATION everything SET (publish_via_partition_root = true)";
    bed.run_on_publisher(by_root).await;
    let mut pipeline = bed
        .pipeline_with(bed.config().set("consumer", "workers", 4))
        .await;
    pipeline.producer().expect_event("no_replica_identity");
    pipeline
}

#[tokio::test]
async fn rows_are_found_by_the_identity_of_the_partitions() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    bed.both(&partitioned("keyed", KEY)).await;
    bed.both(&partitioned("whole", "REPLICA IDENTITY FULL"))
        .await;
    bed.both(&partitioned("mixed", KEY)).await;
    bed.both(
        "CREATE INDEX ON whole (id); ALTER TABLE mixed_1 ALTER day SET NOT NULL;
         CREATE UNIQUE INDEX wider ON mixed_1 (id, day);
         ALTER TABLE mixed_1 REPLICA IDENTITY USING INDEX wider",
    )
    .await;
    publisher.run(&partitioned("flat", KEY)).await;
    let flat = "CREATE TABLE flat (id int8 PRIMARY KEY, day int, note text)";
    bed.run_on_subscriber(flat).await;
    let mut pipeline = start(&bed).await;
    let found = problems(&pipeline, 0).await;
    assert!(found.is_empty(), "{found:?}");
    for table in ["keyed", "whole", "mixed", "flat"] {
        for step in [
            "INSERT INTO @ SELECT i, i FROM generate_series(1, 70) i",
            "UPDATE @ SET note = 'seen' WHERE id % 5 = 0",
            "DELETE FROM @ WHERE id % 7 = 0",
            "UPDATE @ SET day = day + 20 WHERE id % 3 = 0",
            "UPDATE @ SET id = -id WHERE id % 2 = 0",
        ] {
            publisher.run(&step.replace('@', table)).await;
        }
    }
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_key_that_two_partitions_share_stops_without_deleting_either_row() {
    let bed = Bed::bare_with(&partitioned("t", KEY)).await;
    let mut pipeline = start(&bed).await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1, 1), (1, 50)").await;
    pipeline.catch_up().await;
    publisher.run("DELETE FROM t WHERE day = 50").await;
    let message = pipeline.consumer().stops(26).await;
    assert!(message.contains("several rows"), "{message}");
    assert_eq!(
        bed.subscriber().await.value("SELECT count(*) FROM t").await,
        "2"
    );
}

#[tokio::test]
async fn a_subscriber_without_the_key_stops_until_it_is_added() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run(&partitioned("t", KEY)).await;
    subscriber
        .run("CREATE TABLE t (id int8, day int, note text)")
        .await;
    let mut pipeline = start(&bed).await;
    let found = format!("{:?}", problems(&pipeline, 0).await);
    assert!(found.contains("the publisher's partitions (id)"), "{found}");
    publisher
        .run("INSERT INTO t VALUES (1, 1); UPDATE t SET day = 2")
        .await;
    pipeline.consumer().stops(26).await;
    subscriber.run(&format!("ALTER TABLE t {KEY}")).await;
    pipeline.start_consumer();
    pipeline.finish_equal(&bed).await;
}

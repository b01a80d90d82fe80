//! The exporter's memory while it repairs a topic with many keys.

use std::time::Instant;

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::process::{Process, peak_resident_bytes, run as command};

use super::{Load, count_events, open_reader, set_up, wait};

const CEILING_BYTES: u64 = 200_000_000;

/// Half of the keys are stale, so that both the copy's keys and the stale ones need memory.
pub(super) async fn measure_memory(keys: u64) -> bool {
    // The repair must not begin before it is timed.
    let bed = Bed::new().await.without(&["export.on_rewrite"]);
    let publisher = bed.publisher().await;
    let stale = keys / 2;
    let create = format!(
        "ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root);
         CREATE TABLE t (id bigint PRIMARY KEY, v text) PARTITION BY RANGE (id);
         CREATE TABLE old PARTITION OF t FOR VALUES FROM (0) TO ({stale});
         CREATE TABLE new PARTITION OF t DEFAULT;
         INSERT INTO t SELECT i - 1, md5(i::text) FROM generate_series(1, {keys}) i"
    );
    publisher.run(&create).await;
    let config = set_up(&bed, "initial", Load::Tables).await;
    let producer = Process::start(&config, &["produce"]);
    let mut exporter = Process::start(&config, &["export"]);
    exporter.expect_event("export_incomplete");
    wait(&config).await;
    publisher.run("DROP TABLE old").await;
    wait(&config).await;
    let began = Instant::now();
    command(&config, &["export", "--again", "t"])
        .await
        .expect(0);
    wait(&config).await;
    let seconds = began.elapsed().as_secs();
    let bytes = peak_resident_bytes(exporter.pid()).unwrap();
    command(&config, &["status", "--strict"]).await.expect(0);
    exporter.terminate().await;
    producer.terminate().await;
    // A stale key gets a delete and a tombstone, and any other its row.
    assert_eq!(
        count_events(open_reader(&bed, &bed.name, "t")).await,
        2 * keys + stale
    );
    println!(
        "export repair: {keys} keys, {stale} of them stale, in {seconds} s; {} MB (ceiling {} MB)",
        bytes / 1_000_000,
        CEILING_BYTES / 1_000_000
    );
    bytes < CEILING_BYTES
}

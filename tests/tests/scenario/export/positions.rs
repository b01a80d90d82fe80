//! With `export.positions = "change"`, the position in `source` rises with each change.

use serde_json::Value;
use walbraid_tests::bed::Bed;

use super::{TABLE, start, wait, with_subscriber};
use crate::debezium::topics::EventTopics;

#[tokio::test]
async fn positions_rise_through_large_rows_a_copy_and_a_restart_beside_a_subscriber() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    bed.both(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
        .await;
    let mut config = with_subscriber(&bed);
    config
        .text("export", "positions", "change")
        .set("producer", "record_bytes_max", 65_536);
    config
        .set("kafka", "partitions", 2)
        .text("lanes", "key", "id");
    let pipeline = bed.set_up(&config).await;
    let mut bounds = Vec::new();
    for _ in 0..2 {
        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        publisher.run("BEGIN").await;
        // The longer values need several records each.
        for length in [100_000, 400_000, 1, 40_000, 40_000, 100_000, 2] {
            let position = publisher
                .value("SELECT pg_current_wal_insert_lsn() - '0/0'")
                .await;
            publisher
                .run(&format!("UPDATE t SET v = repeat('x', {length})"))
                .await;
            let end = publisher
                .value("SELECT pg_current_wal_insert_lsn() - '0/0'")
                .await;
            bounds.push(position.parse::<u64>().unwrap()..end.parse().unwrap());
        }
        publisher.run("COMMIT").await;
        pipeline.succeed(&["export", "--again", "t"]).await;
        wait(&pipeline).await;
        process.terminate().await;
    }
    bed.assert_equal().await;
    let events = EventTopics::new(&bed, &bed.name).read().await;
    let read_sequence = |event: &Value| -> [u64; 2] {
        let text = event["source"]["sequence"].as_str().unwrap();
        serde_json::from_str(&text.replace('"', "")).unwrap()
    };
    let sequences = Vec::from_iter(events.iter().map(|one| read_sequence(&one.value)));
    assert!(
        sequences.is_sorted_by(|a, b| a < b && a[1] < b[1]),
        "{sequences:?}"
    );
    let updates = Vec::from_iter(events.iter().filter(|one| one.value["op"] == "u"));
    assert_eq!(updates.len(), bounds.len());
    for (update, bounds) in updates.iter().zip(bounds) {
        assert!(bounds.contains(&update.value["source"]["lsn"].as_u64().unwrap()));
    }
}

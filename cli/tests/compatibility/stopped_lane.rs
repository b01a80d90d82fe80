//! The upgrade turns the text of a stopped lane into columns, by which `resync --all` decides.

use walbraid_schemas::StopKind;
use walbraid_subscriber::store::lanes::stops;
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;

use crate::restore::{configure_restored, restore_subscriber};
use crate::{R543FB8A1, Release};

const COLUMNS: &str = "
SELECT concat_ws(' ', stop_since = since, stop_remedy, stop_xid, stop_commit_lsn, stop_end_lsn,
                 stop_is_skippable, left(stop_cause, 17), stop_partition, stop_offset)
FROM walbraid.lanes";

/// Stores an unreadable batch as 543fb8a1 does.
const STOP_AT_BATCH: &str = r#"
UPDATE walbraid.lanes SET stop_kind = 'undecodable', since = clock_timestamp(), reason =
'cannot read the record batch at offset 7 of partition 2 of topic "t": it is corrupt
HINT:  Otherwise run "walbraid resync --all", which empties the topic.'"#;

async fn restore_stopped(bed: &Bed) -> (Session, Pipeline) {
    let subscriber = bed.subscriber().await;
    subscriber.run(&R543FB8A1.read("schema.sql")).await;
    restore_subscriber(Release("543fb8a1/stopped"), bed).await;
    (subscriber, bed.not_set_up(&configure_restored(bed)))
}

/// Upgrades the schema, whose SQL must find the same facts as the reader of old rows.
async fn upgrade(subscriber: &Session) {
    let before = stops::read(subscriber, "released").await.unwrap();
    schema::upgrade(subscriber).await.unwrap();
    let after = stops::read(subscriber, "released").await.unwrap();
    assert_eq!(after[0].facts, before[0].facts);
}

/// Without the publisher, `resync --all` refuses a stream that must be recreated. For any other it
/// asks for confirmation. Neither changes anything.
async fn must_be_recreated(pipeline: &Pipeline) -> bool {
    let outcome = pipeline.run(&["resync", "--all"]).await;
    let refusal = outcome.expect(StopKind::Usage.exit_code().into()).stderr;
    let is_broken = refusal.contains("The stream cannot continue");
    assert_ne!(
        is_broken,
        refusal.contains("needs confirmation"),
        "{refusal}"
    );
    is_broken
}

#[tokio::test]
async fn a_released_stop_at_a_transaction_is_converted_and_a_later_released_stop_replaces_it() {
    let bed = Bed::new().await;
    let (subscriber, pipeline) = restore_stopped(&bed).await;
    upgrade(&subscriber).await;
    let columns = "t other 779 0/1BF7A38 0/1BF7A68 t conflict detected";
    // PostgreSQL 19 pads the second half of an LSN with zeros.
    assert_eq!(subscriber.value(COLUMNS).await.replace("/0", "/"), columns);
    assert!(!must_be_recreated(&pipeline).await);

    let reword = r"UPDATE walbraid.lanes SET reason = E'no\nHINT:  Avoid walbraid resync --all.'";
    subscriber.run(reword).await;
    assert!(!must_be_recreated(&pipeline).await);

    subscriber.run(STOP_AT_BATCH).await;
    assert!(must_be_recreated(&pipeline).await);
}

#[tokio::test]
async fn a_released_stop_at_a_batch_has_the_same_remedy_when_it_is_reworded() {
    let bed = Bed::new().await;
    let (subscriber, pipeline) = restore_stopped(&bed).await;
    subscriber.run(STOP_AT_BATCH).await;
    assert!(must_be_recreated(&pipeline).await);

    upgrade(&subscriber).await;
    assert_eq!(subscriber.value(COLUMNS).await, "t recreate-stream 2 7");
    let reword = "UPDATE walbraid.lanes SET reason = 'reworded'";
    subscriber.run(reword).await;
    assert!(must_be_recreated(&pipeline).await);
}

//! The upgrade turns the text of a stopped lane into columns, by which `resync --all` decides.

use walbraid_schemas::StopKind;
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;

use crate::restore::{configure_restored, restore_subscriber};
use crate::{Release, V0_3};

const COLUMNS: &str = "
SELECT concat_ws(' ', stop_remedy, stop_xid, stop_commit_lsn, stop_end_lsn,
                 stop_is_skippable, left(stop_cause, 17), stop_partition, stop_offset)
FROM walbraid.lanes";

/// Stores an unreadable batch as 0.3.0 does.
const STOP_AT_BATCH: &str = r#"
UPDATE walbraid.lanes SET stop_kind = 'undecodable', since = clock_timestamp(), reason =
'cannot read the record batch at offset 7 of partition 2 of topic "t": it is corrupt
HINT:  Otherwise run "walbraid resync --all", which empties the topic.'"#;

async fn restore_stopped(bed: &Bed) -> (Session, Pipeline) {
    let subscriber = bed.subscriber().await;
    subscriber.run(&V0_3.read("schema.sql")).await;
    restore_subscriber(Release("0.3.0/stopped"), bed).await;
    (subscriber, bed.not_set_up(&configure_restored(bed)))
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
async fn a_released_stop_at_a_transaction_is_converted() {
    let bed = Bed::new().await.bare();
    let (subscriber, pipeline) = restore_stopped(&bed).await;
    schema::upgrade(&subscriber).await.unwrap();
    let columns = "other 779 0/1BF7A38 0/1BF7A68 t conflict detected";
    // PostgreSQL 19 pads the second half of an LSN with zeros.
    assert_eq!(subscriber.value(COLUMNS).await.replace("/0", "/"), columns);
    assert!(!must_be_recreated(&pipeline).await);

    let reword = r"UPDATE walbraid.lanes SET reason = E'no\nHINT:  Avoid walbraid resync --all.'";
    subscriber.run(reword).await;
    assert!(!must_be_recreated(&pipeline).await);
}

#[tokio::test]
async fn a_released_stop_at_a_batch_has_the_same_remedy_when_it_is_reworded() {
    let bed = Bed::new().await.bare();
    let (subscriber, pipeline) = restore_stopped(&bed).await;
    // The release's consumer keeps running on version 6, and writes none of its columns.
    subscriber
        .run(&format!(
            "BEGIN; SET LOCAL search_path = pg_catalog, pg_temp; {}; COMMIT",
            schema::STEPS[5]
        ))
        .await;
    subscriber.run(STOP_AT_BATCH).await;
    schema::upgrade(&subscriber).await.unwrap();
    assert_eq!(subscriber.value(COLUMNS).await, "recreate-stream 2 7");
    let reword = "UPDATE walbraid.lanes SET reason = 'reworded'";
    subscriber.run(reword).await;
    assert!(must_be_recreated(&pipeline).await);
}

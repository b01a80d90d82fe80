//! A promotion and a reversal of 0.3.0 are told apart by the schema's upgrade.

use walbraid_schemas::StopKind;
use walbraid_tests::bed::Bed;

use crate::restore::{configure_restored, restore_stream};
use crate::{Release, V0_3};

/// `resync` upgrades the schema. It then refuses the stream that has ended, as `consume` does.
async fn assert_end(fixture: Release, stored: &str, message: &str) {
    let bed = Bed::new().await.bare();
    let subscriber = bed.subscriber().await;
    subscriber.run(&V0_3.read("schema.sql")).await;
    restore_stream(fixture, &bed, 1).await;
    let pipeline = bed.not_set_up(&configure_restored(&bed));
    let refuse = async |arguments: &[&str]| {
        let fenced = StopKind::LaneOwnedElsewhere.exit_code();
        let refusal = pipeline.run(arguments).await.expect(fenced.into()).stderr;
        assert!(refusal.contains(message), "{arguments:?}: {refusal}");
    };
    let resync = ["resync", "item", "--yes"];
    refuse(&resync).await;
    refuse(&["consume"]).await;
    let end = "SELECT stream_end FROM walbraid.streams";
    assert_eq!(subscriber.value(end).await, stored);

    // From now on, neither the lanes' text nor the promotion's record decides.
    let reword = "UPDATE walbraid.lanes SET reason = 'reworded'; DELETE FROM walbraid.promotions";
    subscriber.run(reword).await;
    refuse(&resync).await;
}

#[tokio::test]
async fn a_released_promotion_is_read_and_upgraded_as_a_promotion() {
    let fixture = Release("0.3.0/promoted");
    assert_end(fixture, "promoted", "has been promoted").await;
}

#[tokio::test]
async fn a_released_reversal_is_read_and_upgraded_as_a_reversal() {
    let fixture = Release("0.3.0/reversed");
    assert_end(fixture, "reversed", "has been reversed").await;
}

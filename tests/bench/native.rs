//! Native logical replication between the same two databases, as the thing to compare with.

use std::time::Duration;

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::wait::until;

/// A subscription that is off: its slot gathers a backlog on the publisher.
pub(crate) async fn subscribe(bed: &Bed) {
    subscribe_to(bed, PUBLICATION).await;
}

/// Like [`subscribe`], with another publication than the bed's.
pub(crate) async fn subscribe_to(bed: &Bed, publication: &str) {
    let slot = slot(bed);
    bed.run_on_publisher(&format!(
        "SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"
    ))
    .await;
    bed.run_on_subscriber(&format!(
        "CREATE SUBSCRIPTION {slot} CONNECTION '{}' PUBLICATION {publication} WITH (
                 create_slot = false, slot_name = '{slot}', copy_data = false, enabled = false,
                 streaming = parallel)",
        bed.publisher_url
    ))
    .await;
}

/// Lets it apply.
pub(crate) async fn enable(bed: &Bed) {
    bed.run_on_subscriber(&format!("ALTER SUBSCRIPTION {} ENABLE", slot(bed)))
        .await;
}

/// Stops it, and keeps its slot.
pub(crate) async fn disable(bed: &Bed) {
    bed.run_on_subscriber(&format!("ALTER SUBSCRIPTION {} DISABLE", slot(bed)))
        .await;
}

/// The process that reads its slot.
pub(crate) async fn find_walsender(bed: &Bed) -> u32 {
    let slot = slot(bed);
    let select = format!("SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{slot}'");
    bed.publisher().await.value(&select).await.parse().unwrap()
}

/// Takes it away with its slot.
pub(crate) async fn unsubscribe(bed: &Bed) {
    disable(bed).await;
    let subscriber = bed.subscriber().await;
    let slot = slot(bed);
    subscriber
        .run(&format!("ALTER SUBSCRIPTION {slot} SET (slot_name = NONE)"))
        .await;
    subscriber.run(&format!("DROP SUBSCRIPTION {slot}")).await;
    let publisher = bed.publisher().await;
    until(
        "the native slot is free",
        Duration::from_secs(30),
        async || {
            let dropped = publisher
                .try_rows(&format!("SELECT pg_drop_replication_slot('{slot}')"))
                .await;
            dropped.is_ok().then_some(())
        },
    )
    .await;
}

fn slot(bed: &Bed) -> String {
    format!("native_{}", bed.name)
}

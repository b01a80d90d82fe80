//! How far a large transaction is, as `walbraid status` reads it.

use crate::bed::Bed;
use crate::growing::{self, Growing};

#[tokio::test(flavor = "multi_thread")]
async fn the_lane_says_how_far_a_large_transaction_is_before_its_end_is_there() {
    let bed = Bed::new("far", growing::TABLE).await;
    let large = Growing::new(&bed.log).await;
    large.write(0..6).await;
    let mut config = bed.config();
    config.apply.memory_bytes = 1 << 20;
    let consumer = bed.consume_with(config);
    let said = format!("transaction {}, committed at ", large.xid);
    bed.until("all of what is there is sent, and told", async || {
        let lane = bed.lane().await;
        let reason = lane.reason.unwrap_or_default().message;
        lane.state == "running"
            && reason.starts_with(&said)
            && reason.contains(" is being applied: 3000 changes, ")
            && reason.ends_with(" MB, all that is in the topic so far")
    })
    .await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "0");
    large.write(6..growing::PARTS).await;
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "5000");
    bed.until("nothing more is told", async || {
        bed.lane().await.reason.is_none()
    })
    .await;
    consumer.stop().await;
    bed.done().await;
}

//! Waits for room in the Kafka client's queue.

use std::time::Duration;

use super::ClaimedLanes;
use crate::error::ProducerFailure;

const RETRY_PAUSE: Duration = Duration::from_millis(1);

impl ClaimedLanes {
    /// Returns when a record that found the queue full is worth sending again.
    ///
    /// The client reports a record before it frees the record's place. After the last report, the
    /// queue can therefore still be full, and no further report ends the wait.
    pub(super) async fn wait_for_room(&mut self) -> Result<(), ProducerFailure> {
        if self.lanes.iter().any(|lane| lane.progress.awaits_report()) {
            return self.wait_unsettled().await;
        }
        let pause = tokio::time::sleep(RETRY_PAUSE);
        let paused = self.shutdown.run_until_cancelled(pause).await;
        paused.ok_or(ProducerFailure::Shutdown)
    }
}

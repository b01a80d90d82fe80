//! Checks that a person has stopped the applications, before a plain cutover ends their sessions.

use tokio::time::{Instant, sleep_until};
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop};

use super::obstacle::{CutoverObstacle, add_new};
use super::{CutoverProcedure, writes};
use crate::servers::session::OrStop;

/// The moment since which the publisher must be without writes.
#[derive(Clone, Copy)]
pub(super) struct QuietStart {
    lsn: Lsn,
    time: Instant,
}

impl CutoverProcedure<'_> {
    /// Returns `None` if the applications may go on writing.
    pub(super) async fn start_quiet_period(&self) -> Result<Option<QuietStart>, Stop> {
        if self.expects_writes() {
            return Ok(None);
        }
        let lsn = (inspect::committed_lsn(&self.publisher).await).or_stop("publisher")?;
        let time = Instant::now();
        Ok(Some(QuietStart { lsn, time }))
    }

    /// Waits for the rest of the quiet period, and finds the writes since its start.
    pub(super) async fn require_quiet(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let Some(start) = self.quiet_start else {
            return Ok(());
        };
        let (config, period) = (self.config, self.options.quiet_period);
        let seconds = period.as_secs_f64();
        (self.operator).report(&format!("waiting   for {seconds} s without writes"));
        sleep_until(start.time + period).await;
        // Open transactions come first: one that commits after that check is found in the topic.
        let timeout = self.options.timeout;
        let mut writes =
            writes::uncommitted(config, &self.publisher, &self.tables, timeout).await?;
        if writes.is_empty() {
            self.catch_up().await?;
            writes.extend(writes::committed(config, &self.subscriber, start.lsn).await?);
        }
        add_new(found, writes::describe_writes(config, writes));
        Ok(())
    }
}

//! Decides when the loop wakes up, and shares its progress with the tasks that poll the publisher.

use std::time::{Duration, Instant};

use walbraid_schemas::{Stop, StopKind};

use super::ReplicationLoop;
use crate::error::ProducerFailure;
use crate::metrics::RetryCause;

impl ReplicationLoop<'_> {
    pub(super) fn share_progress(&mut self) {
        if let Some(watcher) = &self.sequence_watcher {
            let active = self.lane.last_link_lsn().max(self.requested);
            watcher.note_progress(self.received, active);
        }
        self.lag_watcher.pass(self.lane.confirmed());
        self.pass_received();
        self.lane.pace_heartbeats(self.lag_watcher.is_unwatched());
    }

    /// With nothing open or pending, no commit before the received position waits. That also holds
    /// between the blocks of a streamed transaction, and long before a paced heartbeat says so.
    pub(super) fn pass_received(&self) {
        if self.lane.is_settled() && self.assembler.is_idle() {
            self.lag_watcher.pass(self.received);
        }
    }

    pub(super) fn wake_at(&self, idle: bool, reading: bool) -> Instant {
        const FAR: Duration = Duration::from_secs(3_600);
        let heartbeat = idle.then(|| self.lane.heartbeat_due());
        let silence = reading.then(|| self.heard + self.loop_config.silence);
        [
            heartbeat,
            silence,
            self.lane.align_due(),
            self.lane.repeat_due(),
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or_else(|| Instant::now() + FAR)
    }

    pub(super) fn check_silence(&self, reading: bool) -> Result<(), ProducerFailure> {
        let limit = self.loop_config.silence;
        if !reading || self.heard.elapsed() < limit {
            return Ok(());
        }
        // No words come from a walsender that waits for a lock.
        let message = format!(
            "publisher was silent for {} s (is a system catalog locked, perhaps by a \
             transaction in pg_prepared_xacts?)",
            limit.as_secs()
        );
        let stop = Stop::new(StopKind::ServerUnreachable, message);
        Err(ProducerFailure::Transient(RetryCause::Publisher, stop))
    }
}

//! The settings that a caller can change while the engine runs.

use walbraid_schemas::lsn::Lsn;

use super::Engine;

impl Engine {
    /// Reports that only `workers` initial sessions could be opened. The rest are requested later.
    pub fn begin_with(&mut self, now_ms: u64, workers: usize) {
        self.scheduler.open(workers);
        self.pool_size.pause_growth(now_ms);
    }

    /// Enables conflict detection after a unique violation, and the offer to skip a transaction
    /// that stops the lane.
    pub fn detect_conflicts(&mut self) {
        self.retries.examine_until.get_or_insert(Lsn(0));
    }

    /// Tells the engine the Unix time. Without it, no unit waits for more transactions.
    pub fn set_time(&mut self, now_ms: u64, unix_us: i64) {
        self.unit_sizer.epoch_us = Some(unix_us - now_ms as i64 * 1_000);
    }

    /// Tells the engine whether round trips to the subscriber are long.
    pub fn set_distant(&mut self, is_distant: bool) {
        self.pool_size.is_distant = is_distant;
    }

    /// Tells the engine whether each transaction needs its own unit. That is so if this stream
    /// compares commit times, and the subscriber has another stream.
    pub fn set_refuses_groups(&mut self, refuses_groups: bool) {
        self.unit_sizer.refuses_groups = refuses_groups;
    }
}

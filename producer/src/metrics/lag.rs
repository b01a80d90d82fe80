//! Derives the producer's lag from samples of the publisher's WAL position.
//!
//! The samples outlive a claim, so that a reconnection does not hide a stall.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_schemas::Lsn;

/// At this number of samples, every second one is dropped.
const SAMPLES_MAX: usize = 4096;

/// The end of the flushed WAL at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WalSample {
    pub lsn: Lsn,
    /// By the publisher's clock, in seconds since 1970.
    pub time_s: i64,
    pub(crate) taken_at: Instant,
}

/// The samples that the producer has not passed, the oldest first.
#[derive(Debug, Default)]
struct WalHistory {
    waiting: VecDeque<WalSample>,
    has_passed_any: bool,
}

impl WalHistory {
    /// Forgets the samples up to `passed`, and returns the age of the next one.
    fn measure_lag(&mut self, passed: Lsn, now: Instant) -> Duration {
        while self.waiting.front().is_some_and(|one| one.lsn <= passed) {
            self.waiting.pop_front();
            self.has_passed_any = true;
        }
        let oldest = self.waiting.front();
        oldest.map_or(Duration::ZERO, |one| now - one.taken_at)
    }

    /// Returns the watermark, if there is one.
    fn add_sample(&mut self, sample: WalSample, passed: Lsn) -> Option<i64> {
        // A failover can discard WAL.
        while self.waiting.back().is_some_and(|one| one.lsn > sample.lsn) {
            self.waiting.pop_back();
        }
        if self.waiting.len() >= SAMPLES_MAX {
            self.waiting = self.waiting.iter().copied().step_by(2).collect();
        }
        if self.waiting.back().is_none_or(|last| last.lsn < sample.lsn) {
            self.waiting.push_back(sample);
        }
        self.measure_lag(passed, sample.taken_at);
        let oldest = self.waiting.front().unwrap_or(&sample);
        self.has_passed_any.then_some(oldest.time_s)
    }
}

/// The lag, and the samples behind it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LagMetrics {
    seconds: Gauge,
    history: Arc<Mutex<WalHistory>>,
}

impl LagMetrics {
    pub(super) fn register_in(&self, registry: &mut Registry) {
        let help = "Time for which the oldest flushed WAL has waited to reach the topic";
        registry.register("lag_seconds", help, self.seconds.clone());
    }

    fn lock_history(&self) -> MutexGuard<'_, WalHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Unless a sample still waits, the age of the WAL written since the last claim is unknown.
    pub(crate) fn begin_claim(&self) {
        let mut history = self.lock_history();
        if history.waiting.is_empty() {
            history.has_passed_any = false;
        }
    }

    /// Sets the metric, given the position up to which everything is in the topic.
    pub(crate) fn update(&self, passed: Lsn) {
        let lag = self.lock_history().measure_lag(passed, Instant::now());
        self.seconds.set(lag.as_secs().cast_signed());
    }

    /// Returns the watermark, if there is one.
    pub(crate) fn add_sample(&self, sample: WalSample, passed: Lsn) -> Option<i64> {
        self.lock_history().add_sample(sample, passed)
    }

    /// The lag is now another producer's to report.
    pub(super) fn reset(&self) {
        *self.lock_history() = WalHistory::default();
        self.seconds.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(start: Instant, seconds: u64, lsn: u64) -> WalSample {
        WalSample {
            lsn: Lsn(lsn),
            time_s: seconds.cast_signed(),
            taken_at: start + Duration::from_secs(seconds),
        }
    }

    #[test]
    fn the_lag_counts_from_the_oldest_wal_that_is_not_passed() {
        let (mut history, start) = (WalHistory::default(), Instant::now());
        for (seconds, wal, passed, lag, watermark, case) in [
            (0, 100, 50, 0, None, "a backlog of unknown age"),
            (2, 100, 60, 2, None, "that backlog"),
            (4, 100, 100, 0, Some(4), "caught up"),
            (600, 100, 100, 0, Some(600), "idle"),
            (602, 200, 100, 0, Some(602), "a commit after a pause"),
            (650, 300, 100, 48, Some(602), "stalled"),
            (700, 300, 100, 98, Some(602), "stalled while idle"),
            (702, 400, 250, 52, Some(650), "advancing slowly"),
            (704, 500, 400, 0, Some(704), "following a busy server"),
            (706, 450, 400, 2, Some(706), "a failover"),
        ] {
            let sample = sample(start, seconds, wal);
            let measured = history.measure_lag(Lsn(passed), sample.taken_at);
            let found = (measured.as_secs(), history.add_sample(sample, Lsn(passed)));
            assert_eq!(found, (lag, watermark), "{case}");
        }
    }

    #[test]
    fn a_long_stall_keeps_its_start_in_bounded_memory() {
        let (mut history, start) = (WalHistory::default(), Instant::now());
        for seconds in 0..3 * SAMPLES_MAX as u64 {
            let watermark = history.add_sample(sample(start, seconds, seconds), Lsn(0));
            assert_eq!(watermark, Some(seconds.min(1).cast_signed()));
        }
        assert!(history.waiting.len() <= SAMPLES_MAX);
    }
}

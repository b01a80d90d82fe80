//! Tries extra workers only during a backlog, and keeps them only while they raise throughput.
//!
//! A *backlog* is a second of work that waits for a worker. Slow transactions may be waiting in the
//! server, and then more workers help. Or they may lack CPU, and then more workers hurt. One
//! connection cannot tell which, so a *trial* measures both throughputs.
//!
//! A trial needs new sessions and plans, and gives up the batching of large units. So if the size
//! of the units explains their time, it starts only after the backlog has lasted for a while.

use crate::schedule::pace::{cheap_us, is_slow};
use crate::schedule::unit_work::UnitWork;

const BACKLOG_US: f64 = 1_000_000.0;
/// One worker is measured for this much of a backlog before a trial, as a session starts slowly.
const BASELINE_US: f64 = 150_000.0;
/// After this much of a backlog, a trial starts even if the size of the units explains their time.
const LONG_BACKLOG_US: f64 = 5_000_000.0;
const SAMPLE_DURATION_MS: u64 = 700;
/// After this many samples of several workers, one is measured again, as the workload may change.
const SAMPLES_MAX: u32 = 40;
const SPEEDUP_MIN: f64 = 1.1;
/// The pause after several workers first proved no faster than one. It grows fourfold each time.
const FIRST_PAUSE_MS: u64 = 1_000;
const PAUSE_MAX_MS: u64 = 60_000;

/// Whether `waiting` transactions are a backlog, at the rate of the last two units. The faster unit
/// counts, because a single one may have stalled on a lock or a busy host.
pub(crate) fn is_backlog(waiting: usize, last: UnitWork, previous: Option<UnitWork>) -> bool {
    let previous_us = previous.unwrap_or(last).transaction_us();
    waiting as f64 * last.transaction_us().min(previous_us) >= BACKLOG_US
}

/// Combines a unit's transactions and changes into one measure of its size.
fn measure_size(work: UnitWork) -> f64 {
    cheap_us(work.transactions as f64, work.changes as f64)
}

#[derive(Debug, Default)]
struct ParallelSample {
    since_ms: u64,
    size: f64,
    cheap_us: f64,
    busy_us: f64,
}

impl ParallelSample {
    fn starting_at(since_ms: u64) -> Self {
        Self {
            since_ms,
            ..Self::default()
        }
    }
}

/// Compares the throughput of several workers with that of one.
#[derive(Debug, Default)]
pub(crate) struct ScalingProbe {
    /// The size of a single worker's recent work, which is the *baseline* for several workers.
    baseline_size: f64,
    baseline_cheap_us: f64,
    baseline_us: f64,
    sample: Option<ParallelSample>,
    samples: u32,
    pause_ms: u64,
    paused_until_ms: u64,
    /// For how long a single worker has been busy with the current backlog.
    backlog_us: f64,
}

impl ScalingProbe {
    /// Whether extra workers are paused, because they did not help.
    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.paused_until_ms
    }

    /// Whether several workers may run: no pause is in force, and one worker has proved too slow.
    pub(crate) fn may_run_parallel(&self, now_ms: u64) -> bool {
        let needed_us = if is_slow(self.baseline_us, self.baseline_cheap_us) {
            BASELINE_US
        } else {
            LONG_BACKLOG_US
        };
        !self.is_paused(now_ms) && self.backlog_us >= needed_us
    }

    /// Records the commit of a unit that was formed for a single worker.
    pub(crate) fn record_serial(&mut self, work: UnitWork, has_backlog: bool) {
        let busy_us = work.busy_us as f64;
        let old_weight = BASELINE_US / self.baseline_us.max(BASELINE_US);
        self.baseline_size = self.baseline_size * old_weight + measure_size(work);
        self.baseline_cheap_us = self.baseline_cheap_us * old_weight + work.cheap_us();
        self.baseline_us = self.baseline_us.min(BASELINE_US) + busy_us;
        self.backlog_us = if has_backlog {
            self.backlog_us + busy_us
        } else {
            0.0
        };
        self.sample = None;
    }

    /// Records a commit with several workers. Throughput is measured only while all have work.
    pub(crate) fn record_parallel(&mut self, now_ms: u64, work: UnitWork, is_saturated: bool) {
        let Some(sample) = self.sample.as_mut().filter(|_| is_saturated) else {
            self.sample = is_saturated.then(|| ParallelSample::starting_at(now_ms));
            return;
        };
        sample.size += measure_size(work);
        sample.cheap_us += cheap_us(1.0, work.changes as f64);
        sample.busy_us += work.busy_us as f64;
        let elapsed_ms = now_ms.saturating_sub(sample.since_ms);
        if elapsed_ms < SAMPLE_DURATION_MS {
            return;
        }
        // The baseline may come from a slow moment, such as startup, so one worker's time is capped
        // at the workers' total busy time. Work that does not wait gains nothing from more workers.
        let by_baseline_us = sample.size * self.baseline_us / self.baseline_size.max(1.0);
        let serial_us = by_baseline_us.min(sample.busy_us);
        let is_cheap = sample.busy_us < sample.cheap_us;
        if is_cheap || serial_us < SPEEDUP_MIN * 1_000.0 * elapsed_ms as f64 {
            let pause_ms = (self.pause_ms * 4).clamp(FIRST_PAUSE_MS, PAUSE_MAX_MS);
            *self = Self {
                pause_ms,
                paused_until_ms: now_ms + pause_ms,
                ..Self::default()
            };
        } else if self.samples >= SAMPLES_MAX {
            // A long backlog stays long, but one worker must be measured before the next trial.
            *self = Self {
                backlog_us: self.backlog_us - BASELINE_US,
                ..Self::default()
            };
        } else {
            self.samples += 1;
            self.sample = Some(ParallelSample::starting_at(now_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: UnitWork = UnitWork {
        transactions: 1,
        changes: 4,
        bytes: 400,
        tables: 1,
        is_guarded_group: false,
        busy_us: 4_000,
    };

    /// The fraction of five minutes spent with several workers, if they commit at this interval.
    fn parallel_share(interval_ms: u64) -> f64 {
        let (mut trial, mut now_ms, mut parallel_ms) = (ScalingProbe::default(), 0, 0);
        while now_ms < 300_000 {
            if trial.may_run_parallel(now_ms) {
                now_ms += interval_ms;
                parallel_ms += interval_ms;
                trial.record_parallel(now_ms, SLOW, true);
            } else {
                now_ms += SLOW.busy_us / 1_000;
                trial.record_serial(SLOW, true);
            }
        }
        parallel_ms as f64 / now_ms as f64
    }

    #[test]
    fn several_workers_stay_only_if_they_are_faster() {
        assert!(parallel_share(1) > 0.99);
        assert!((0.01..0.03).contains(&parallel_share(4)));
    }

    #[test]
    fn a_backlog_is_a_second_of_work_at_the_faster_of_two_rates() {
        let stalled = UnitWork {
            busy_us: 2_000_000,
            ..SLOW
        };
        for (waiting, last, previous, expected) in [
            (249, SLOW, Some(SLOW), false),
            (250, SLOW, Some(SLOW), true),
            (250, SLOW, None, true),
            (100, stalled, Some(SLOW), false),
            (100, SLOW, Some(stalled), false),
            (1, stalled, Some(stalled), true),
            (0, stalled, Some(stalled), false),
        ] {
            let found = is_backlog(waiting, last, previous);
            assert_eq!(found, expected, "{waiting} after {previous:?}, {last:?}");
        }
    }

    #[test]
    fn a_slow_start_does_not_keep_workers_that_gain_nothing() {
        let in_turn = UnitWork {
            busy_us: 1_000,
            ..SLOW
        };
        let without_waits = UnitWork {
            transactions: 16,
            changes: 64,
            busy_us: 2_000,
            ..SLOW
        };
        for work in [in_turn, without_waits] {
            let mut trial = ScalingProbe::default();
            (0..50).for_each(|_| trial.record_serial(SLOW, true));
            assert!(trial.may_run_parallel(0));
            (0..=SAMPLE_DURATION_MS).for_each(|now_ms| trial.record_parallel(now_ms, work, true));
            assert!(!trial.may_run_parallel(SAMPLE_DURATION_MS), "{work:?}");
        }
    }

    #[test]
    fn a_slow_first_unit_starts_no_trial() {
        let mut trial = ScalingProbe::default();
        let lasting = |busy_us| UnitWork { busy_us, ..SLOW };
        trial.record_serial(lasting(50_000), true);
        for _ in 0..5_000 {
            assert!(!trial.may_run_parallel(0));
            trial.record_serial(lasting(100), true);
        }
    }

    #[test]
    fn a_trial_needs_a_backlog_and_a_long_one_if_the_units_are_heavy() {
        let large_rows = UnitWork {
            bytes: 40_000,
            ..SLOW
        };
        let many_tables = UnitWork { tables: 12, ..SLOW };
        let guarded = UnitWork {
            is_guarded_group: true,
            ..SLOW
        };
        for (work, has_backlog, expected) in [
            (SLOW, false, None),
            (SLOW, true, Some(152)),
            (large_rows, true, Some(5_000)),
            (many_tables, true, Some(5_000)),
            (guarded, true, Some(5_000)),
        ] {
            let mut trial = ScalingProbe::default();
            let started_ms = (4..60_000).step_by(4).find(|now_ms| {
                trial.record_serial(work, has_backlog);
                trial.may_run_parallel(*now_ms)
            });
            assert_eq!(started_ms, expected, "{work:?}");
        }
    }
}

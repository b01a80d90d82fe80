//! Keeps extra workers only while they raise throughput.
//!
//! Slow transactions may be waiting, and then more workers help. Or they may lack CPU, and then
//! more workers hurt. One connection cannot tell which, so a *trial* measures both throughputs.
//!
//! A trial needs new sessions and plans, and gives up the batching of large units. So if CPU cost
//! explains the slowness, the trial starts only after the backlog has lasted for a while.

use crate::schedule::pace::{cheap_us, is_slow};

/// One worker is measured for this much busy time before a trial, as a session starts slowly.
const BASELINE_US: f64 = 150_000.0;
const SAMPLE_DURATION_MS: u64 = 700;
/// After this many samples of several workers, one is measured again, as the workload may change.
const SAMPLES_MAX: u32 = 40;
const SPEEDUP_MIN: f64 = 1.1;
/// The pause after several workers first proved no faster than one. It grows fourfold each time.
const FIRST_PAUSE_MS: u64 = 1_000;
const PAUSE_MAX_MS: u64 = 60_000;
/// On a busy host, small units look slow. So a fast unit of this size delays extra workers.
const LARGE_UNIT_TRANSACTIONS: usize = 256;
const CHEAP_PAUSE_MS: u64 = 3_000;
/// How long large guarded groups (units of several transactions that compare commit times) must be
/// slow before more workers are tried. The first groups are slow because they build plans.
const SLOW_GROUPS_US: u64 = 400_000;
/// How long one worker must lag with CPU-heavy work before more are tried. `PLANNING_FACTOR` times
/// a new session's planning time is added.
const HEAVY_BACKLOG_US: f64 = 5_000_000.0;
const PLANNING_FACTOR: f64 = 10.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitWork {
    pub(crate) transactions: usize,
    pub(crate) changes: usize,
    pub(crate) busy_us: u64,
    /// The estimated CPU time for large rows, many tables and plans. It does not count as waiting.
    pub(crate) extra_us: f64,
}

impl UnitWork {
    /// Combines the unit's transactions and changes into one measure of its size.
    fn size(self) -> f64 {
        cheap_us(self.transactions as f64, self.changes as f64)
    }

    /// The most time that the unit takes without waiting. Its transactions share one commit.
    fn cheap_us(self) -> f64 {
        cheap_us(1.0, self.changes as f64) + self.extra_us
    }

    pub(crate) fn is_slow(self) -> bool {
        is_slow(self.busy_us as f64, self.cheap_us())
    }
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
    cheap_until_ms: u64,
    /// The busy time of the consecutive slow units that count toward `SLOW_GROUPS_US`.
    slow_groups_us: u64,
    /// The busy time of slow units during a backlog, minus the busy time of all other units.
    backlog_us: f64,
    is_backlog_long: bool,
}

impl ScalingProbe {
    /// Tracks a single worker's backlog. `planning_us` is the planning time of one more session.
    pub(crate) fn track_backlog(&mut self, work: UnitWork, is_behind: bool, planning_us: f64) {
        let limit_us = HEAVY_BACKLOG_US + PLANNING_FACTOR * planning_us;
        let busy_us = work.busy_us as f64;
        if is_behind && is_slow(busy_us, cheap_us(1.0, work.changes as f64)) {
            self.backlog_us = (self.backlog_us + busy_us).min(limit_us);
            self.is_backlog_long |= self.backlog_us >= limit_us;
        } else {
            self.backlog_us = (self.backlog_us - busy_us).max(0.0);
            self.is_backlog_long &= self.backlog_us > 0.0;
        }
    }

    pub(crate) fn is_backlog_long(&self) -> bool {
        self.is_backlog_long
    }

    /// Whether extra workers are paused, because they did not help or recent work was fast.
    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.paused_until_ms.max(self.cheap_until_ms)
    }

    /// Whether several workers may run: no pause is in force, and one worker has proved slow.
    pub(crate) fn may_run_parallel(&self, now_ms: u64) -> bool {
        !self.is_paused(now_ms)
            && self.baseline_us >= BASELINE_US
            && is_slow(self.baseline_us, self.baseline_cheap_us)
    }

    /// Records the commit of a unit that was formed for a single worker.
    pub(crate) fn record_serial(&mut self, now_ms: u64, work: UnitWork) {
        if work.transactions >= LARGE_UNIT_TRANSACTIONS {
            let is_cheap = !work.is_slow();
            self.cheap_until_ms = if is_cheap { now_ms + CHEAP_PAUSE_MS } else { 0 };
        }
        let old_weight = BASELINE_US / self.baseline_us.max(BASELINE_US);
        self.baseline_size = self.baseline_size * old_weight + work.size();
        self.baseline_cheap_us = self.baseline_cheap_us * old_weight + work.cheap_us();
        self.baseline_us = self.baseline_us.min(BASELINE_US) + work.busy_us as f64;
        self.sample = None;
    }

    /// Call this after [`Self::record_serial`] for a unit of several transactions that compare
    /// commit times. Small ones check each change for conflicts, so they are slow without waiting.
    /// More workers would keep them too small for multi-row statements.
    pub(crate) fn record_guarded_group(&mut self, now_ms: u64, work: UnitWork, can_fold: bool) {
        let busy_us = work.busy_us as f64;
        if can_fold || busy_us >= BASELINE_US {
            self.slow_groups_us = match is_slow(busy_us, work.cheap_us()) {
                true => self.slow_groups_us + work.busy_us,
                false => 0,
            };
        }
        let is_cheap = self.slow_groups_us < SLOW_GROUPS_US;
        self.cheap_until_ms = if is_cheap { now_ms + CHEAP_PAUSE_MS } else { 0 };
    }

    /// Records a commit with several workers. Throughput is measured only while there is a backlog.
    pub(crate) fn record_parallel(&mut self, now_ms: u64, work: UnitWork, has_backlog: bool) {
        let (Some(sample), true) = (&mut self.sample, has_backlog) else {
            self.sample = has_backlog.then(|| ParallelSample::starting_at(now_ms));
            return;
        };
        sample.size += work.size();
        sample.cheap_us += work.cheap_us();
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
            *self = Self {
                backlog_us: self.backlog_us,
                is_backlog_long: self.is_backlog_long,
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
        busy_us: 4_000,
        extra_us: 0.0,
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
                trial.record_serial(now_ms, SLOW);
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
    fn guarded_groups_open_a_trial_only_if_large_ones_stay_slow() {
        for (transactions, transaction_us, groups, is_open) in [
            (20, 700, 100, false),
            (256, 700, 2, false),
            (256, 700, 3, true),
            (256, 70, 100, false),
            (20, 10_000, 2, true),
        ] {
            let mut trial = ScalingProbe::default();
            let work = UnitWork {
                transactions,
                changes: 4 * transactions,
                busy_us: transaction_us * transactions as u64,
                extra_us: 0.0,
            };
            for _ in 0..groups {
                trial.record_serial(0, work);
                trial.record_guarded_group(0, work, work.changes >= 1_000);
            }
            assert_eq!(trial.may_run_parallel(0), is_open, "{groups} of {work:?}");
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
            extra_us: 0.0,
        };
        for work in [in_turn, without_waits] {
            let mut trial = ScalingProbe::default();
            (0..50).for_each(|_| trial.record_serial(0, SLOW));
            assert!(trial.may_run_parallel(0));
            (0..=SAMPLE_DURATION_MS).for_each(|now_ms| trial.record_parallel(now_ms, work, true));
            assert!(!trial.may_run_parallel(SAMPLE_DURATION_MS), "{work:?}");
        }
    }

    #[test]
    fn slow_small_units_start_no_trial_soon_after_a_cheap_large_one() {
        let mut trial = ScalingProbe::default();
        trial.record_serial(
            0,
            UnitWork {
                transactions: LARGE_UNIT_TRANSACTIONS,
                changes: LARGE_UNIT_TRANSACTIONS,
                ..SLOW
            },
        );
        (0..200).for_each(|_| trial.record_serial(1, SLOW));
        assert!(!trial.may_run_parallel(1));
        assert!(trial.may_run_parallel(CHEAP_PAUSE_MS));
    }

    #[test]
    fn a_slow_first_unit_starts_no_trial() {
        let mut trial = ScalingProbe::default();
        trial.record_serial(
            0,
            UnitWork {
                busy_us: 50_000,
                ..SLOW
            },
        );
        for _ in 0..5_000 {
            assert!(!trial.may_run_parallel(0));
            trial.record_serial(
                0,
                UnitWork {
                    busy_us: 100,
                    ..SLOW
                },
            );
        }
    }
}

//! Finds by trial how many workers apply a backlog fastest.
//!
//! More workers help if transactions wait in the server, or if it has idle cores. Otherwise they
//! only cost CPU time. One connection cannot tell which holds. So during a backlog the throughput
//! is measured, the workers are doubled, and the throughput is measured again. That repeats while
//! it rises by a tenth. Otherwise the previous number returns, and the next trial waits.

use crate::schedule::unit_work::UnitWork;

/// A *backlog* is this much work that waits for a worker.
const BACKLOG_US: f64 = 1_000_000.0;
/// How long one worker is measured. Several take longer, because their commits come in bursts.
const SERIAL_SAMPLE_US: f64 = 150_000.0;
const PARALLEL_SAMPLE_US: f64 = 400_000.0;
const SPEEDUP_MIN: f64 = 1.1;
/// This speedup ends a sample after [`SHORT_SAMPLE_US`], as noise cannot explain it.
const CLEAR_SPEEDUP: f64 = 1.6;
const SHORT_SAMPLE_US: f64 = 50_000.0;
/// The pause after the first trial that failed. It grows fourfold with each further one.
const FIRST_PAUSE_MS: u64 = 1_000;
const PAUSE_MAX_MS: u64 = 60_000;
/// This long after a trial, half of the workers are measured again, as the workload may change.
const RECHECK_MS: u64 = 30_000;

/// Whether `waiting` transactions are a backlog, at the rate of the last two units. The faster unit
/// counts, because a single one may have stalled on a lock or a busy host.
pub(crate) fn is_backlog(waiting: usize, last: UnitWork, previous: Option<UnitWork>) -> bool {
    let previous_us = previous.unwrap_or(last).transaction_us();
    waiting as f64 * last.transaction_us().min(previous_us) >= BACKLOG_US
}

/// A committed unit, and the state of its lane.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrialCommit {
    pub(crate) work: UnitWork,
    /// How many workers get units. `None` if that has changed since the unit was formed.
    pub(crate) workers: Option<usize>,
    pub(crate) has_backlog: bool,
    /// Transactions could run, but no worker has room for them.
    pub(crate) is_saturated: bool,
    /// How long a backlog must have lasted to be worth a trial.
    pub(crate) delay_us: f64,
}

/// Consecutive commits of a fixed number of workers that always had work.
#[derive(Clone, Copy, Debug, Default)]
struct ThroughputSample {
    workers: usize,
    commits: usize,
    /// Transactions plus changes.
    size: f64,
    wall_us: f64,
    busy_us: f64,
}

impl ThroughputSample {
    /// The units may have begun before the sample did, so their busy time is a lower bound.
    fn elapsed_us(self) -> f64 {
        let busy_us = self.busy_us / self.workers as f64;
        self.wall_us.max(busy_us).max(1.0)
    }

    /// The baseline may come from a slow moment, such as the start. So each of its workers counts
    /// as at least as fast as one of this sample.
    fn measure_speedup(self, baseline: Self) -> f64 {
        let by_baseline_us = self.size * baseline.elapsed_us() / baseline.size;
        by_baseline_us.min(self.busy_us / baseline.workers as f64) / self.elapsed_us()
    }

    /// Several workers commit in rounds, so only whole rounds show their throughput.
    fn is_complete(self, baseline: Option<Self>) -> bool {
        let needed_us = match baseline {
            Some(baseline) if self.measure_speedup(baseline) >= CLEAR_SPEEDUP => SHORT_SAMPLE_US,
            _ if self.workers == 1 => SERIAL_SAMPLE_US,
            _ => PARALLEL_SAMPLE_US,
        };
        self.commits.is_multiple_of(self.workers) && self.elapsed_us() >= needed_us
    }
}

/// Chooses the number of workers.
#[derive(Debug, Default)]
pub(crate) struct WorkerTrial {
    most: usize,
    workers: usize,
    /// The throughput of the previous number of workers, while `workers` is on trial.
    baseline: Option<ThroughputSample>,
    sample: ThroughputSample,
    /// The time of the last commit, if the workers were saturated then.
    saturated_at_ms: Option<u64>,
    /// For how long the workers have been busy with the current backlog.
    backlog_us: f64,
    delay_us: f64,
    pause_ms: u64,
    paused_until_ms: u64,
    recheck_at_ms: u64,
}

impl WorkerTrial {
    pub(crate) fn new(most: usize) -> Self {
        Self {
            most,
            workers: 1,
            ..Self::default()
        }
    }

    /// How many workers should get units.
    pub(crate) fn workers(&self) -> usize {
        self.workers
    }

    /// Whether a backlog could bring more workers now.
    pub(crate) fn may_grow(&self, now_ms: u64) -> bool {
        self.workers < self.most && now_ms >= self.paused_until_ms
    }

    /// Whether the throughput is being measured.
    pub(crate) fn is_running(&self, now_ms: u64, has_backlog: bool) -> bool {
        self.baseline.is_some()
            || has_backlog && self.may_grow(now_ms) && self.backlog_us >= self.delay_us
    }

    /// Lowers the number of workers to at most `workers`, but not below one.
    pub(crate) fn limit_workers(&mut self, workers: usize) {
        if workers.max(1) < self.workers {
            self.workers = workers.max(1);
            self.baseline = None;
        }
    }

    pub(crate) fn record_commit(&mut self, now_ms: u64, commit: TrialCommit) {
        let since_ms = self.saturated_at_ms.unwrap_or(now_ms);
        self.saturated_at_ms = commit.is_saturated.then_some(now_ms);
        self.delay_us = commit.delay_us;
        if commit.has_backlog {
            self.backlog_us += commit.work.busy_us as f64;
        } else {
            self.backlog_us = 0.0;
            self.baseline.take_if(|_| !commit.is_saturated);
        }
        let mut sample = std::mem::take(&mut self.sample);
        if !self.is_running(now_ms, commit.has_backlog) {
            if commit.has_backlog && self.workers > 1 && now_ms >= self.recheck_at_ms {
                self.workers = self.workers.div_ceil(2);
                self.paused_until_ms = now_ms;
                self.recheck_at_ms = now_ms + RECHECK_MS;
            }
            return;
        }
        let is_measurable = |workers: &usize| commit.is_saturated && *workers <= self.workers;
        let Some(workers) = commit.workers.filter(is_measurable) else {
            return;
        };
        sample.workers = workers;
        sample.commits += 1;
        sample.size += (commit.work.transactions + commit.work.changes) as f64;
        sample.busy_us += commit.work.busy_us as f64;
        if workers > 1 {
            sample.wall_us += now_ms.saturating_sub(since_ms) as f64 * 1_000.0;
        }
        if sample.is_complete(self.baseline) {
            self.judge_sample(now_ms, sample, commit.has_backlog);
        } else {
            self.sample = sample;
        }
    }

    fn judge_sample(&mut self, now_ms: u64, sample: ThroughputSample, has_backlog: bool) {
        self.recheck_at_ms = now_ms + RECHECK_MS;
        // The subscriber may have refused some of the sessions.
        self.workers = sample.workers;
        if let Some(baseline) = self.baseline.take()
            && (sample.workers <= baseline.workers
                || sample.measure_speedup(baseline) < SPEEDUP_MIN)
        {
            if now_ms > self.paused_until_ms + PAUSE_MAX_MS {
                self.pause_ms = 0;
            }
            self.workers = baseline.workers;
            self.pause_ms = (self.pause_ms * 4).clamp(FIRST_PAUSE_MS, PAUSE_MAX_MS);
            self.paused_until_ms = now_ms + self.pause_ms;
        } else if has_backlog && self.workers < self.most {
            self.baseline = Some(sample);
            self.workers = self.most.min(2 * self.workers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: UnitWork = UnitWork {
        transactions: 10,
        changes: 40,
        bytes: 4_000,
        tables: 1,
        is_guarded_group: false,
        busy_us: 40_000,
    };

    /// A server on which at most `cores` units make progress at once.
    struct ModelServer {
        trial: WorkerTrial,
        now_ms: u64,
        cores: usize,
        has_backlog: bool,
        delay_us: f64,
    }

    impl ModelServer {
        fn new(most: usize, cores: usize) -> Self {
            Self {
                trial: WorkerTrial::new(most),
                now_ms: 0,
                cores,
                has_backlog: true,
                delay_us: 0.0,
            }
        }

        /// Returns the number of workers that ran for the longest time, and its share of the time.
        fn run(&mut self, duration_ms: u64) -> (usize, f64) {
            let (end_ms, mut spent_ms) = (self.now_ms + duration_ms, [0; 9]);
            while self.now_ms < end_ms {
                let workers = self.trial.workers();
                let interval_ms = UNIT.busy_us / 1_000 / workers.min(self.cores) as u64;
                self.now_ms += interval_ms;
                spent_ms[workers] += interval_ms;
                let busy_us = interval_ms * 1_000 * workers as u64;
                let commit = TrialCommit {
                    work: UnitWork { busy_us, ..UNIT },
                    workers: Some(workers),
                    has_backlog: self.has_backlog,
                    is_saturated: true,
                    delay_us: self.delay_us,
                };
                self.trial.record_commit(self.now_ms, commit);
            }
            let usual = (1..9).max_by_key(|workers| spent_ms[*workers]).unwrap();
            (usual, spent_ms[usual] as f64 / duration_ms as f64)
        }
    }

    #[test]
    fn workers_double_while_that_raises_the_throughput() {
        for (most, cores, expected) in [(8, 1, 1), (8, 2, 2), (8, 4, 4), (8, 64, 8), (5, 64, 5)] {
            let (workers, share) = ModelServer::new(most, cores).run(300_000);
            assert_eq!(workers, expected, "{cores} cores");
            assert!(share > 0.95, "{cores} cores: {share}");
        }
    }

    #[test]
    fn a_clear_gain_brings_all_workers_quickly() {
        let mut server = ModelServer::new(8, 64);
        server.run(400);
        assert_eq!(server.trial.workers(), 8);
    }

    #[test]
    fn workers_that_no_longer_help_are_given_up() {
        let mut server = ModelServer::new(8, 64);
        server.run(10_000);
        server.cores = 1;
        server.run(180_000);
        assert_eq!(server.run(60_000).0, 1);
    }

    #[test]
    fn a_trial_needs_a_backlog_that_has_outlasted_the_delay() {
        for (has_backlog, delay_us, expected) in [(false, 0.0, 1), (true, 5e6, 1), (true, 1e6, 8)] {
            let mut server = ModelServer::new(8, 64);
            (server.has_backlog, server.delay_us) = (has_backlog, delay_us);
            server.run(4_000);
            assert_eq!(server.trial.workers(), expected, "{delay_us} µs");
        }
    }

    #[test]
    fn a_slow_start_does_not_keep_workers_that_take_turns() {
        let sample = |workers, wall_us, busy_us| ThroughputSample {
            workers,
            commits: 8,
            size: 100.0,
            wall_us,
            busy_us,
        };
        let speedup = sample(2, 1_000.0, 1_000.0).measure_speedup(sample(1, 0.0, 9_000.0));
        assert!(speedup < SPEEDUP_MIN);
    }

    #[test]
    fn a_backlog_is_measured_at_the_faster_of_two_rates() {
        let stalled = UnitWork {
            busy_us: 20_000_000,
            ..UNIT
        };
        for (waiting, last, previous, expected) in [
            (249, UNIT, Some(UNIT), false),
            (250, UNIT, Some(UNIT), true),
            (250, UNIT, None, true),
            (100, stalled, Some(UNIT), false),
            (100, UNIT, Some(stalled), false),
            (1, stalled, Some(stalled), true),
            (0, stalled, Some(stalled), false),
        ] {
            let found = is_backlog(waiting, last, previous);
            assert_eq!(found, expected, "{waiting} after {previous:?}, {last:?}");
        }
    }
}

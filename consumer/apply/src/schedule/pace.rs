//! Chooses the number of workers and the size of their units.
//!
//! One pipelined connection applies cheap work fastest (measured: more connections only add round
//! trips between commits). More are worthwhile if transactions *wait* in the server for cold pages,
//! locks or triggers, and so take far longer than their statements cost. Network latency does not
//! count, because the pipeline has already delivered the next unit's statements.
//!
//! With each commit, a worker reports how long its connection was busy. The cost without waiting is
//! known to about a factor of two (measured on one machine: 40–60 µs for four changes). The *cheap*
//! and *slow* thresholds allow for slower machines, and differ twofold so that the pool is stable.

use crate::schedule::unit_work::UnitWork;

/// How many workers a lane has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// Always this many workers.
    Fixed(usize),
    /// One worker at first, and more while measured waiting shows that they are worthwhile.
    Auto {
        /// The maximum number of workers.
        most: usize,
    },
}

impl Workers {
    /// The largest number of workers at any time.
    pub fn most(self) -> usize {
        match self {
            Self::Fixed(workers) | Self::Auto { most: workers } => workers.max(1),
        }
    }

    /// The number of workers at the start.
    pub fn initial(self) -> usize {
        match self {
            Self::Fixed(workers) => workers.max(1),
            Self::Auto { .. } => 1,
        }
    }
}

/// The most time that a subscriber transaction takes without waiting: per commit, and per change.
const CHEAP_US: (f64, f64) = (150.0, 40.0);
/// The wanted number of workers is this times a transaction's time, divided by its `cheap_us`.
const WORKERS_PER_COST: f64 = 2.0;
/// The range of a unit's target duration with several workers. Long units need fewer commits and
/// round trips, but conflict with each other more often.
const PARALLEL_UNIT_US: (f64, f64) = (2_000.0, 32_000.0);
/// The factors by which an independent and a dependent unit change the target duration. They
/// balance when about one unit in ten is dependent.
const PARALLEL_UNIT_FACTORS: (f64, f64) = (1.02, 0.83);
const NEWEST_UNIT_WEIGHT: f64 = 1.0 / 16.0;
const CHEAP_UNITS_BEFORE_SHRINKING: u32 = 64;
/// The time limit of a single worker's unit, and the transactions that this limit always allows.
const SERIAL_UNIT_US: f64 = 200_000.0;
const SERIAL_UNIT_TRANSACTIONS: usize = 256;
/// The same after a slow unit if workers may join, as they must wait for it.
const SHORT_UNIT_US: f64 = 15_000.0;
const SHORT_UNIT_TRANSACTIONS: usize = 4;
/// The time limit of a unit that is enlarged, so that each of many tables has rows for a batch.
const ENLARGED_UNIT_US_MAX: f64 = 1_000_000.0;
/// The most that a unit may exceed recent ones, as one cheap transaction does not predict 2,000.
const GROWTH_FACTOR_MAX: usize = 8;

/// The most time that these commits and changes take on a server that does not wait.
pub(crate) fn cheap_us(commits: f64, changes: f64) -> f64 {
    CHEAP_US.0 * commits + CHEAP_US.1 * changes
}

/// Whether work took so long that the server may have been waiting.
pub(crate) fn is_slow(busy_us: f64, cheap_us: f64) -> bool {
    busy_us > 2.0 * cheap_us
}

/// Measures committed units, and chooses the number of workers and the size of the next units.
#[derive(Debug)]
pub(crate) struct Pace {
    workers: Workers,
    /// The moving average of a transaction's measured time. `cheap_us` is that without waiting.
    transaction_us: Option<f64>,
    cheap_us: f64,
    /// The target duration of a unit with several workers.
    target_us: f64,
    largest_recent_unit: usize,
    wanted_workers: usize,
    consecutive_cheap_units: u32,
}

impl Pace {
    /// Creates a `Pace` without any measurements.
    pub(crate) fn new(workers: Workers) -> Self {
        Self {
            workers,
            transaction_us: None,
            cheap_us: 0.0,
            target_us: PARALLEL_UNIT_US.0,
            largest_recent_unit: 0,
            wanted_workers: workers.initial(),
            consecutive_cheap_units: 0,
        }
    }

    /// Records that a unit with this many transactions and changes kept its connection busy for
    /// `busy_us`. `behind` means that a backlog is waiting to be applied.
    pub(crate) fn worked(
        &mut self,
        transactions: usize,
        changes: usize,
        busy_us: u64,
        behind: bool,
    ) {
        self.largest_recent_unit = transactions.max(self.largest_recent_unit * 7 / 8);
        let transactions = transactions.max(1) as f64;
        let us = busy_us as f64 / transactions;
        let cheap = cheap_us(1.0, changes as f64) / transactions;
        let (us_before, cheap_before) = match self.transaction_us {
            Some(before) => (before, self.cheap_us),
            None => (us, cheap),
        };
        self.transaction_us = Some(us_before + (us - us_before) * NEWEST_UNIT_WEIGHT);
        self.cheap_us = cheap_before + (cheap - cheap_before) * NEWEST_UNIT_WEIGHT;
        let Workers::Auto { most } = self.workers else {
            return;
        };
        let average_us = self.transaction_us.unwrap_or_default();
        if average_us < self.cheap_us {
            self.consecutive_cheap_units += 1;
            if self.consecutive_cheap_units >= CHEAP_UNITS_BEFORE_SHRINKING {
                self.wanted_workers = 1;
            }
            return;
        }
        self.consecutive_cheap_units = 0;
        if is_slow(average_us, self.cheap_us) && behind {
            let wanted = (WORKERS_PER_COST * average_us / self.cheap_us).ceil();
            self.wanted_workers = self.wanted_workers.max(wanted.min(most as f64) as usize);
        }
    }

    /// Adjusts the target duration of units after one was formed for several workers.
    pub(crate) fn record_formed_unit(&mut self, is_independent: bool) {
        let step = match is_independent {
            true => PARALLEL_UNIT_FACTORS.0,
            false => PARALLEL_UNIT_FACTORS.1,
        };
        self.target_us = (self.target_us * step).clamp(PARALLEL_UNIT_US.0, PARALLEL_UNIT_US.1);
    }

    /// Lowers the wanted number of workers to at most `workers`, but not below one.
    pub(crate) fn at_most(&mut self, workers: usize) {
        self.wanted_workers = self.wanted_workers.min(workers.max(1));
    }

    /// Returns the number of workers that should be active.
    pub(crate) fn workers(&self) -> usize {
        self.wanted_workers
    }

    /// Returns how many transactions a unit may take with `workers` active workers, up to `most`.
    pub(crate) fn group(&self, workers: usize, most: usize) -> usize {
        if workers == 1 {
            return most;
        }
        let fitting = self
            .transaction_us
            .map_or(1.0, |us| self.target_us / us.max(1.0));
        (fitting as usize).clamp(1, most.max(1))
    }

    /// Returns how many transactions a single worker's unit may take after the unit `last`.
    /// `may_grow` means that other workers will join if transactions stay slow.
    pub(crate) fn serial_unit_limit(&self, last: UnitWork, may_grow: bool) -> usize {
        let count_fitting = |unit_us: f64| (unit_us / last.transaction_us().max(1.0)) as usize;
        let timed = if may_grow && last.is_slow() {
            count_fitting(SHORT_UNIT_US).max(SHORT_UNIT_TRANSACTIONS)
        } else {
            count_fitting(SERIAL_UNIT_US).max(SERIAL_UNIT_TRANSACTIONS)
        };
        // A unit may be slow only because it is too small to share statements.
        let enlarged_us = (SERIAL_UNIT_US + last.tables_us()).min(ENLARGED_UNIT_US_MAX);
        let sharing = last.count_sharing_transactions();
        let limit = timed.max(sharing.min(count_fitting(enlarged_us)));
        if may_grow {
            limit.min(self.largest_recent_unit.max(2) * GROWTH_FACTOR_MAX)
        } else {
            limit
        }
    }

    /// The average busy time per transaction in microseconds, or `None` before the first commit.
    pub(crate) fn transaction_us(&self) -> Option<u64> {
        self.transaction_us.map(|us| us as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTO: Workers = Workers::Auto { most: 8 };

    fn run_units(pace: &mut Pace, units: usize, transaction_us: u64, behind: bool) -> usize {
        for _ in 0..units {
            pace.worked(4, 16, 4 * transaction_us, behind);
        }
        pace.workers()
    }

    #[test]
    fn workers_join_when_transactions_wait_and_leave_when_they_do_not() {
        let mut pace = Pace::new(AUTO);
        assert_eq!(run_units(&mut pace, 200, 60, true), 1);
        assert_eq!(
            run_units(&mut pace, 200, 2_000, false),
            1,
            "nobody waits for more"
        );
        assert_eq!(run_units(&mut pace, 10, 2_000, true), 8);
        assert_eq!(
            run_units(&mut pace, 200, 300, true),
            8,
            "between the bounds nothing changes"
        );
        assert_eq!(run_units(&mut pace, 200, 60, true), 1);
        assert_eq!(run_units(&mut pace, 200, 450, true), 5);
    }

    fn limit_after(pace: &mut Pace, transactions: usize, tables: usize, us: u64) -> usize {
        let work = UnitWork {
            transactions,
            changes: 4 * transactions,
            bytes: 0,
            tables,
            is_guarded_group: false,
            busy_us: transactions as u64 * us,
        };
        pace.worked(transactions, work.changes, work.busy_us, true);
        pace.serial_unit_limit(work, true)
    }

    #[test]
    fn a_single_workers_units_grow_in_steps_and_shrink_when_it_stalls() {
        let mut pace = Pace::new(AUTO);
        let units = [(1, 50), (16, 50), (128, 50), (1_024, 50), (100, 50_000)];
        let next = units.map(|(size, us)| limit_after(&mut pace, size, 1, us));
        assert_eq!(next, [16, 128, 1_024, 4_000, 4]);
    }

    #[test]
    fn a_slow_unit_keeps_enough_rows_for_each_table_within_a_time_limit() {
        for (tables, us, expected) in [(1, 3_000, 16), (108, 300, 1_000), (608, 5_000, 200)] {
            let limit = limit_after(&mut Pace::new(AUTO), 1_000, tables, us);
            assert_eq!(limit, expected, "{tables} tables, {us} µs");
        }
    }

    #[test]
    fn parallel_units_grow_only_while_they_are_independent() {
        let mut pace = Pace::new(Workers::Fixed(4));
        run_units(&mut pace, 1, 2_000, true);
        (0..200).for_each(|_| pace.record_formed_unit(true));
        assert_eq!(pace.group(4, 256), 16);
        (0..200).for_each(|unit| pace.record_formed_unit(unit % 4 != 0));
        assert_eq!(pace.group(4, 256), 1);
    }

    #[test]
    fn a_fixed_number_is_kept() {
        let mut pace = Pace::new(Workers::Fixed(3));
        assert_eq!(run_units(&mut pace, 200, 60, true), 3);
        assert_eq!(run_units(&mut pace, 200, 9_000, true), 3);
    }

    #[test]
    fn units_are_small_where_transactions_take_long() {
        let mut pace = Pace::new(Workers::Fixed(4));
        assert_eq!(pace.group(4, 256), 1, "nothing is known yet");
        run_units(&mut pace, 200, 2_000, true);
        assert_eq!(pace.group(4, 256), 1);
        run_units(&mut pace, 400, 50, true);
        assert!(
            (30..=40).contains(&pace.group(4, 256)),
            "{}",
            pace.group(4, 256)
        );
        assert_eq!(pace.group(4, 8), 8);
        assert_eq!(
            Pace::new(AUTO).group(1, 256),
            256,
            "one connection takes what it gets"
        );
    }
}

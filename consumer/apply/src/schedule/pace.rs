//! Chooses the size of units from the time that the last ones kept their connections busy.
//!
//! Large units are cheapest, because their changes share statements and each row is written once.
//! Several workers therefore start from the limits of a single one. Their units shrink only while
//! they are *crowded*: so much of their work is late that the workers would mostly wait.

use crate::schedule::trial::is_backlog;
use crate::schedule::unit_work::UnitWork;

/// How many workers a lane has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// Always this many workers.
    Fixed(usize),
    /// One worker at first, and more during a backlog while they raise the throughput.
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

/// The time limit of a unit, and the transactions that a single worker's unit may always have.
const UNIT_US: f64 = 200_000.0;
const SERIAL_UNIT_TRANSACTIONS: usize = 256;
/// During a trial, a unit takes this long for each worker and one more, so that samples end soon.
const TRIAL_UNIT_US: f64 = 25_000.0;
/// Units for several workers are not made shorter than this, which would lose their batches.
const PARALLEL_UNIT_US_MIN: f64 = 8_000.0;
/// The factors by which a unit that overlapped well, or badly, changes the time limit of the next.
/// They balance when about one unit in eight overlaps badly.
const GROWTH_FACTOR: f64 = 1.1;
const SHRINK_FACTOR: f64 = 0.5;
/// A shorter unit is not split: the two further round trips would cost what its overlap gains.
const SPLIT_UNIT_US_MIN: f64 = 1_000.0;
const NEWEST_UNIT_WEIGHT: f64 = 1.0 / 16.0;
/// The time limit of a unit that is enlarged, so that each of many tables has rows for a batch.
const ENLARGED_UNIT_US_MAX: f64 = 1_000_000.0;
/// The most that a unit may exceed recent ones, as one cheap transaction does not predict 2,000.
const GROWTH_FACTOR_MAX: usize = 8;

/// The workers for which a unit is formed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolState {
    pub(crate) workers: usize,
    /// A backlog would bring more workers.
    pub(crate) may_grow: bool,
    pub(crate) is_on_trial: bool,
}

/// Measures committed units, and chooses the size of the next ones.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The unit that committed last, and the one before it.
    last: Option<UnitWork>,
    previous: Option<UnitWork>,
    /// The moving average of a transaction's measured time.
    transaction_us: Option<f64>,
    /// The time limit of a unit with several workers.
    parallel_unit_us: f64,
    largest_recent_unit: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            last: None,
            previous: None,
            transaction_us: None,
            parallel_unit_us: UNIT_US,
            largest_recent_unit: 0,
        }
    }
}

impl Pace {
    pub(crate) fn record_commit(&mut self, work: UnitWork) {
        self.previous = self.last.replace(work);
        self.largest_recent_unit = work.transactions.max(self.largest_recent_unit * 7 / 8);
        let before_us = self.transaction_us.unwrap_or(work.transaction_us());
        let step_us = (work.transaction_us() - before_us) * NEWEST_UNIT_WEIGHT;
        self.transaction_us = Some(before_us + step_us);
    }

    /// Adjusts the time limit after a unit was formed for several workers. `is_crowded` means that
    /// much of its work waits, and that less would wait if the units were smaller.
    pub(crate) fn record_formed_unit(&mut self, transactions: usize, is_crowded: bool) {
        let unit_us = transactions as f64 * self.last_work().transaction_us();
        let limit_us = match is_crowded {
            false => self.parallel_unit_us * GROWTH_FACTOR,
            true if unit_us < PARALLEL_UNIT_US_MIN => self.parallel_unit_us,
            true => self.parallel_unit_us.min(unit_us) * SHRINK_FACTOR,
        };
        self.parallel_unit_us = limit_us.clamp(PARALLEL_UNIT_US_MIN, UNIT_US);
    }

    /// The most transactions in the next unit.
    pub(crate) fn limit_unit(&self, pool: PoolState) -> usize {
        let last = self.last_work();
        let timed = if pool.is_on_trial {
            self.count_fitting(UNIT_US.min(TRIAL_UNIT_US * (pool.workers + 1) as f64))
        } else if pool.workers == 1 {
            self.count_fitting(UNIT_US).max(SERIAL_UNIT_TRANSACTIONS)
        } else {
            self.count_fitting(UNIT_US)
        };
        // A unit may be slow only because it is too small to share statements.
        let enlarged_us = (UNIT_US + last.tables_us()).min(ENLARGED_UNIT_US_MAX);
        let sharing = last.count_sharing_transactions();
        let mut limit = timed.max(sharing.min(self.count_fitting(enlarged_us)));
        if pool.workers > 1 {
            limit = limit.min(self.count_fitting(self.parallel_unit_us + last.tables_us()));
        }
        if pool.workers > 1 || pool.may_grow {
            limit = limit.min(self.largest_recent_unit.max(2) * GROWTH_FACTOR_MAX);
        }
        limit
    }

    /// The transactions of a unit if `workers` share a short backlog of `waiting` transactions.
    pub(crate) fn share_backlog(&self, waiting: usize, workers: usize) -> usize {
        let least = self.count_fitting(PARALLEL_UNIT_US_MIN);
        waiting.div_ceil(workers).max(least)
    }

    /// Whether a unit of this many transactions is long enough to be split, or may be.
    pub(crate) fn is_worth_splitting(&self, transactions: usize) -> bool {
        let unit_us = self.transaction_us.map(|us| us * transactions as f64);
        unit_us.is_none_or(|unit_us| unit_us >= SPLIT_UNIT_US_MIN)
    }

    pub(crate) fn is_backlog(&self, waiting: usize) -> bool {
        is_backlog(waiting, self.last_work(), self.previous)
    }

    /// The unit that committed last, or an empty one.
    pub(crate) fn last_work(&self) -> UnitWork {
        self.last.unwrap_or_default()
    }

    /// The average busy time per transaction in microseconds, or `None` before the first commit.
    pub(crate) fn transaction_us(&self) -> Option<u64> {
        self.transaction_us.map(|us| us as u64)
    }

    /// How many transactions like the last ones take `unit_us`; at least one.
    fn count_fitting(&self, unit_us: f64) -> usize {
        ((unit_us / self.last_work().transaction_us().max(1.0)) as usize).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_TRIAL: PoolState = PoolState {
        workers: 1,
        may_grow: true,
        is_on_trial: true,
    };
    const PARALLEL: PoolState = PoolState {
        workers: 4,
        may_grow: false,
        is_on_trial: false,
    };

    fn measure(transactions: usize, tables: usize, transaction_us: u64) -> Pace {
        let mut pace = Pace::default();
        pace.record_commit(UnitWork {
            transactions,
            changes: 4 * transactions,
            bytes: 0,
            tables,
            is_guarded_group: false,
            busy_us: transactions as u64 * transaction_us,
        });
        pace
    }

    #[test]
    fn a_unit_is_limited_by_time_and_growth_and_keeps_its_batches() {
        let alone = PoolState {
            is_on_trial: false,
            ..ON_TRIAL
        };
        for (pool, transactions, tables, us, expected) in [
            (alone, 1, 1, 50, 16),
            (alone, 128, 1, 50, 1_024),
            (alone, 1_024, 1, 50, 4_000),
            (alone, 100, 1, 50_000, 256),
            (ON_TRIAL, 1_024, 1, 50, 1_000),
            (ON_TRIAL, 100, 1, 50_000, 4),
            (ON_TRIAL, 1_000, 1, 5_000, 16),
            (ON_TRIAL, 1_000, 108, 300, 1_000),
            (ON_TRIAL, 1_000, 608, 5_000, 200),
            (PARALLEL, 1_024, 1, 50, 4_000),
            (PARALLEL, 100, 1, 2_000, 100),
            (PARALLEL, 100, 1, 900_000, 1),
        ] {
            let limit = measure(transactions, tables, us).limit_unit(pool);
            assert_eq!(limit, expected, "{pool:?}, {tables} tables, {us} µs");
        }
    }

    #[test]
    fn parallel_units_shrink_only_while_they_are_crowded() {
        let mut pace = measure(100, 1, 2_000);
        let mut form_units = |count: usize, is_crowded: bool| {
            for _ in 0..count {
                pace.record_formed_unit(pace.limit_unit(PARALLEL), is_crowded);
            }
            pace.limit_unit(PARALLEL)
        };
        assert_eq!(form_units(9, false), 100);
        assert_eq!(form_units(1, true), 50);
        assert_eq!(form_units(9, true), 4);
        assert_eq!(form_units(40, false), 100);
    }

    #[test]
    fn only_a_unit_that_takes_a_millisecond_is_split() {
        assert!(Pace::default().is_worth_splitting(1));
        let pace = measure(100, 1, 100);
        assert_eq!(
            [9, 10].map(|size| pace.is_worth_splitting(size)),
            [false, true]
        );
    }
}

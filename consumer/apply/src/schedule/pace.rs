//! How many connections work, and how large their units are.
//!
//! One pipelined connection is the fastest way to apply work that is cheap for the server
//! (measured: more connections only add round trips between commits). More pay when a transaction
//! *waits* in the server: for cold pages, locks, triggers. That is seen from outside as time: a
//! transaction that takes far longer than its statements cost. What a distant server adds is not in
//! that figure: on a pipelined connection the next unit's statements are there already.
//!
//! So a worker reports, with each commit, how long its connection was busy with the unit. What a
//! transaction may cost without waiting is known to about a factor of two (measured: 40–60 µs with
//! four changes, on one machine); the bounds leave room for slower ones, and lie a factor of two
//! apart, so that the pool does not swing.

/// How many workers a lane has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// As many, always.
    Fixed(usize),
    /// One, and up to so many while measured waiting says that they pay.
    Auto {
        /// The largest number.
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

    /// How many there are at the start.
    pub fn initial(self) -> usize {
        match self {
            Self::Fixed(workers) => workers.max(1),
            Self::Auto { .. } => 1,
        }
    }
}

/// The most that a server which need not wait spends on a target transaction, and on each change.
/// Microseconds.
const CHEAP_US: (f64, f64) = (150.0, 40.0);

/// Workers for each multiple of that cost.
const WORKERS_PER_COST: f64 = 2.0;

/// The shortest and longest time for a unit on several connections, in microseconds. Long units
/// need fewer commits and round trips, but touch the same rows more often.
const UNIT_US: (f64, f64) = (2_000.0, 32_000.0);

/// The factors for that time after an independent and after a dependent unit. They balance when
/// about one unit in ten is dependent.
const UNIT_STEPS: (f64, f64) = (1.02, 0.83);

/// Weight of the newest unit in the averages.
const WEIGHT: f64 = 1.0 / 16.0;

/// Cheap units in a row after which other connections leave.
const CHEAP_UNITS: u32 = 64;

/// Time limits for a single worker's units, each with the transactions that a unit may take
/// regardless. Units are short before other workers join, as those must wait for them.
const SERIAL_UNIT: (f64, usize) = (200_000.0, 256);
const SHORT_UNIT: (f64, usize) = (15_000.0, 4);

/// A unit of many tables may take this much longer for each, up to a limit. Otherwise no table
/// would have enough rows for a batch.
const TABLE_ALLOWANCE_US: f64 = 1_000.0;
const ALLOWANCE_MAX_US: f64 = 600_000.0;

/// How fast units may grow. One cheap transaction says little about the next two thousand.
const GROWTH: usize = 8;

/// The most that this work costs a server that does not wait.
pub(crate) fn cheap_us(commits: f64, changes: f64) -> f64 {
    CHEAP_US.0 * commits + CHEAP_US.1 * changes
}

/// Whether work took so long that the server may have been waiting.
pub(crate) fn is_slow(busy_us: f64, cheap_us: f64) -> bool {
    busy_us > 2.0 * cheap_us
}

/// Measures units, and says how the next ones are to run.
#[derive(Debug)]
pub struct Pace {
    workers: Workers,
    /// Averages over units, of one transaction.
    transaction_us: Option<f64>,
    cheap_us: f64,
    /// Time per transaction of the newest unit, and whether that unit was slow.
    latest_us: f64,
    is_latest_slow: bool,
    /// The time that a single worker's next unit gets for its many tables.
    allowance_us: f64,
    /// How long a unit on several connections should take.
    unit_us: f64,
    /// The size of the largest recent unit.
    largest: usize,
    effective: usize,
    cheap_units: u32,
}

impl Pace {
    /// Nothing is measured yet.
    pub fn new(workers: Workers) -> Self {
        Self {
            workers,
            transaction_us: None,
            cheap_us: 0.0,
            latest_us: 0.0,
            is_latest_slow: false,
            allowance_us: 0.0,
            unit_us: UNIT_US.0,
            largest: 0,
            effective: workers.initial(),
            cheap_units: 0,
        }
    }

    /// Takes in how long a unit of that many transactions and changes kept its connection busy;
    /// `behind` while others wait.
    pub fn worked(&mut self, transactions: usize, changes: usize, busy_us: u64, behind: bool) {
        self.largest = transactions.max(self.largest * 7 / 8);
        let transactions = transactions.max(1) as f64;
        let us = busy_us as f64 / transactions;
        let cheap = cheap_us(1.0, changes as f64) / transactions;
        let (us_before, cheap_before) = match self.transaction_us {
            Some(before) => (before, self.cheap_us),
            None => (us, cheap),
        };
        self.transaction_us = Some(us_before + (us - us_before) * WEIGHT);
        self.cheap_us = cheap_before + (cheap - cheap_before) * WEIGHT;
        (self.latest_us, self.is_latest_slow) = (us, is_slow(us, cheap));
        self.allowance_us = 0.0;
        let Workers::Auto { most } = self.workers else {
            return;
        };
        let average_us = self.transaction_us.unwrap_or_default();
        if average_us < self.cheap_us {
            self.cheap_units += 1;
            if self.cheap_units >= CHEAP_UNITS {
                self.effective = 1;
            }
            return;
        }
        self.cheap_units = 0;
        if is_slow(average_us, self.cheap_us) && behind {
            let wanted = (WORKERS_PER_COST * average_us / self.cheap_us).ceil();
            self.effective = self.effective.max(wanted.min(most as f64) as usize);
        }
    }

    /// Follows [`Self::worked`] for a unit that did not wait, so that units stay large.
    pub(crate) fn keep_unit_size(&mut self, extra_tables: usize) {
        self.allowance_us = (TABLE_ALLOWANCE_US * extra_tables as f64).min(ALLOWANCE_MAX_US);
        self.is_latest_slow = false;
    }

    /// Adjusts the size of units on several connections after one was formed.
    pub(crate) fn formed(&mut self, is_independent: bool) {
        let step = match is_independent {
            true => UNIT_STEPS.0,
            false => UNIT_STEPS.1,
        };
        self.unit_us = (self.unit_us * step).clamp(UNIT_US.0, UNIT_US.1);
    }

    /// Lowers the number of workers to what was needed lately.
    pub fn at_most(&mut self, workers: usize) {
        self.effective = self.effective.min(workers.max(1));
    }

    /// How many workers are to work.
    pub fn workers(&self) -> usize {
        self.effective
    }

    /// How many transactions one unit may take while `workers` work; `most` at most.
    pub fn group(&self, workers: usize, most: usize) -> usize {
        if workers == 1 {
            return most;
        }
        let fitting = self
            .transaction_us
            .map_or(1.0, |us| self.unit_us / us.max(1.0));
        (fitting as usize).clamp(1, most.max(1))
    }

    /// How many transactions a single worker should take at once. `may_grow` says that other
    /// workers will join if transactions stay slow.
    pub(crate) fn serial_group(&self, may_grow: bool) -> usize {
        let is_short = may_grow && self.is_latest_slow;
        let (unit_us, least) = if is_short { SHORT_UNIT } else { SERIAL_UNIT };
        let limit_us = unit_us + self.allowance_us;
        let fitting = ((limit_us / self.latest_us.max(1.0)) as usize).max(least);
        match may_grow {
            true => fitting.min(self.largest.max(2) * GROWTH),
            false => fitting,
        }
    }

    /// Time that a transaction keeps its connection busy, microseconds; none before the first.
    pub fn transaction_us(&self) -> Option<u64> {
        self.transaction_us.map(|us| us as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTO: Workers = Workers::Auto { most: 8 };

    fn after(pace: &mut Pace, units: usize, transaction_us: u64, behind: bool) -> usize {
        for _ in 0..units {
            pace.worked(4, 16, 4 * transaction_us, behind);
        }
        pace.workers()
    }

    #[test]
    fn workers_join_when_transactions_wait_and_leave_when_they_do_not() {
        let mut pace = Pace::new(AUTO);
        assert_eq!(after(&mut pace, 200, 60, true), 1);
        assert_eq!(
            after(&mut pace, 200, 2_000, false),
            1,
            "nobody waits for more"
        );
        assert_eq!(after(&mut pace, 10, 2_000, true), 8);
        assert_eq!(
            after(&mut pace, 200, 300, true),
            8,
            "between the bounds nothing changes"
        );
        assert_eq!(after(&mut pace, 200, 60, true), 1);
        assert_eq!(after(&mut pace, 200, 450, true), 5);
    }

    #[test]
    fn a_single_workers_units_grow_in_steps_and_shrink_when_it_stalls() {
        let mut pace = Pace::new(AUTO);
        let units = [(1, 50), (16, 50), (128, 50), (1_024, 50), (100, 3_000)];
        let next = units.map(|(size, us)| {
            pace.worked(size, size, size as u64 * us, true);
            pace.serial_group(true)
        });
        assert_eq!(next, [16, 128, 1_024, 4_000, 5]);
    }

    #[test]
    fn units_of_many_tables_take_longer_unless_they_wait() {
        let mut pace = Pace::new(AUTO);
        for (extra_tables, expected) in [(0, 400), (300, 1_000), (5_000, 1_600)] {
            pace.worked(400, 4_000, 200_000, true);
            assert_eq!(pace.serial_group(false), 400);
            pace.keep_unit_size(extra_tables);
            assert_eq!(pace.serial_group(false), expected);
        }
    }

    #[test]
    fn parallel_units_grow_only_while_they_are_independent() {
        let mut pace = Pace::new(Workers::Fixed(4));
        after(&mut pace, 1, 2_000, true);
        (0..200).for_each(|_| pace.formed(true));
        assert_eq!(pace.group(4, 256), 16);
        (0..200).for_each(|unit| pace.formed(unit % 4 != 0));
        assert_eq!(pace.group(4, 256), 1);
    }

    #[test]
    fn a_fixed_number_is_kept() {
        let mut pace = Pace::new(Workers::Fixed(3));
        assert_eq!(after(&mut pace, 200, 60, true), 3);
        assert_eq!(after(&mut pace, 200, 9_000, true), 3);
    }

    #[test]
    fn units_are_small_where_transactions_take_long() {
        let mut pace = Pace::new(Workers::Fixed(4));
        assert_eq!(pace.group(4, 256), 1, "nothing is known yet");
        after(&mut pace, 200, 2_000, true);
        assert_eq!(pace.group(4, 256), 1);
        after(&mut pace, 400, 50, true);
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

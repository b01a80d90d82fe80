//! Remembers the tables whose rows trade unique values.
//!
//! Under REPLICA IDENTITY DEFAULT, the publisher does not say which unique values an UPDATE or
//! DELETE frees. If every new value waited for all such changes, most changes to those tables would
//! be late. But few rows take a value that another has just freed, and one that does so too early
//! only fails and runs again in order. So new values wait only while such failures are frequent.

use std::collections::HashMap;

use super::footprint::SpaceId;

/// A rerun counts against its table for this many units.
const RERUN_UNITS: u32 = 4;
/// New values start to wait when the reruns count for more units than this.
const TOLERATED_UNITS: u32 = 8;
/// They then wait for this many units.
const WAITING_UNITS: u32 = 32;

#[derive(Debug, Default)]
struct TableTrades {
    rerun_units: u32,
    waiting_units: u32,
}

/// The tables with recent unique violations of units that ran out of order.
#[derive(Debug, Default)]
pub struct TradedValues(HashMap<SpaceId, TableTrades>);

impl TradedValues {
    /// Counts a unit that must run again, because it took a unique value of `table` too early.
    pub(crate) fn count_rerun(&mut self, table: SpaceId) {
        let trades = self.0.entry(table).or_default();
        trades.rerun_units += RERUN_UNITS;
        if trades.rerun_units > TOLERATED_UNITS {
            self.start_waiting(table);
        }
    }

    /// Makes the table's new unique values wait for earlier changes that may have freed them.
    pub fn start_waiting(&mut self, table: SpaceId) {
        self.0.entry(table).or_default().waiting_units = WAITING_UNITS;
    }

    pub(crate) fn is_waiting(&self, table: SpaceId) -> bool {
        self.0.get(&table).is_some_and(|one| one.waiting_units > 0)
    }

    pub(crate) fn count_unit(&mut self) {
        self.0.retain(|_, trades| {
            trades.rerun_units = trades.rerun_units.saturating_sub(1);
            trades.waiting_units = trades.waiting_units.saturating_sub(1);
            trades.rerun_units + trades.waiting_units > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_wait_only_after_frequent_reruns_and_only_for_a_while() {
        const TABLE: SpaceId = SpaceId(1);
        // Of 200 units, every nth among the first 100 reruns unless values wait.
        for (interval, expected) in [(1, 96), (2, 96), (4, 0), (16, 0)] {
            let (mut traded, mut waiting) = (TradedValues::default(), 0);
            for unit in 0..200 {
                if unit < 100 && unit % interval == 0 && !traded.is_waiting(TABLE) {
                    traded.count_rerun(TABLE);
                }
                waiting += u32::from(traded.is_waiting(TABLE));
                assert!(!traded.is_waiting(SpaceId(2)));
                traded.count_unit();
            }
            assert_eq!(waiting, expected, "every {interval} units");
            assert!(traded.0.is_empty());
        }
    }
}

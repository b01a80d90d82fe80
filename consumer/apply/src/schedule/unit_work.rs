//! Describes a committed unit by its size and by the time that it kept its connection busy.

use std::collections::HashSet;

use crate::transaction::unit::{JOIN_UNIT_CHANGES_MIN, Unit};

/// A unit has *many tables* if it has more than this.
const FEW_TABLES: usize = 8;
/// The time for the statements of each further table, which a session must also plan once.
const TABLE_US: f64 = 1_500.0;
/// With this many changes, a table's INSERTs, UPDATEs and DELETEs can each share a statement.
const CHANGES_PER_TABLE: usize = 40;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnitWork {
    pub(crate) transactions: usize,
    pub(crate) changes: usize,
    pub(crate) bytes: usize,
    pub(crate) tables: usize,
    /// It has several transactions, and compares their commit times with those of the rows.
    pub(crate) is_guarded_group: bool,
    pub(crate) busy_us: u64,
}

impl UnitWork {
    /// `changes` includes those that arrived while the unit ran.
    pub(crate) fn measure(unit: &Unit, changes: usize, busy_us: u64) -> Self {
        let tables: HashSet<u32> = unit
            .mappings()
            .map(|mapped| mapped.relation().oid)
            .collect();
        Self {
            transactions: unit.transactions.len(),
            changes,
            bytes: unit.size_bytes(),
            tables: tables.len(),
            is_guarded_group: unit.group_skew_ms().is_some(),
            busy_us,
        }
    }

    pub(crate) fn transaction_us(self) -> f64 {
        self.busy_us as f64 / self.transactions.max(1) as f64
    }

    /// The time that the unit needs because it has many tables.
    pub(crate) fn tables_us(self) -> f64 {
        TABLE_US * self.count_extra_tables() as f64
    }

    /// How many such transactions a unit needs, so that the changes of each table share statements.
    pub(crate) fn count_sharing_transactions(self) -> usize {
        let changes = self.count_table_changes().max(JOIN_UNIT_CHANGES_MIN);
        (changes * self.transactions).div_ceil(self.changes.max(1))
    }

    /// The size of a unit with enough such changes for each of many tables; 0 for few tables.
    pub(crate) fn measure_sharing_bytes(self) -> usize {
        self.count_table_changes() * (self.bytes / self.changes.max(1))
    }

    fn count_table_changes(self) -> usize {
        CHANGES_PER_TABLE * self.count_extra_tables()
    }

    fn count_extra_tables(self) -> usize {
        self.tables.saturating_sub(FEW_TABLES)
    }
}

//! Estimates the CPU time that a unit needs beyond that of narrow rows in a few tables.
//!
//! Large rows, many tables and first plans make a unit slow although it waits for nothing. The
//! estimate affects only the size of units, and when further workers are tried.
//!
//! Some lookups are slow only until units are large enough to fold, which more workers prevent.

use std::collections::HashMap;

use walbraid_schemas::envelope::Change;

use crate::mapping::{Mapped, table_of};
use crate::transaction::unit::Unit;

/// Parsing, compressing and writing a row.
const BYTE_US: f64 = 0.1;
const COLUMN_US: f64 = 0.5;
/// The part of that cost that `pace::cheap_us` includes.
const NARROW_ROW_US: f64 = 20.0;
/// The statements of one table in a unit, beyond the first few tables.
const TABLE_US: f64 = 100.0;
const FEW_TABLES: usize = 8;
/// Planning a table's statements, in each of its first units.
const PLAN_US: f64 = 1_000.0;
const PLANNED_UNITS: u64 = 4;
/// The additional planning of statements that check their plans.
const PLAN_CHECK_US: f64 = 10_000.0;
/// Finding one row outside a fold: by an ordered scan of its key's index, and without any index.
const KEY_SCAN_US: f64 = 100.0;
const TABLE_SCAN_US: f64 = 2_000.0;
/// Planning for a row of a table with many partitions, whose plans are not kept.
const CUSTOM_PLAN_US: f64 = 150.0;
/// Above this number, all tables are forgotten.
const TABLES_MAX: usize = 16_384;

/// The units that changed a table.
#[derive(Debug, Default)]
struct TableUse {
    units: u64,
    last_unit: u64,
}

/// Estimates the units of one lane.
#[derive(Debug, Default)]
pub(crate) struct CpuEstimator {
    /// By the relation's OID.
    tables: HashMap<u32, TableUse>,
    units: u64,
    /// The tables of the last estimated unit, beyond the first few.
    pub(crate) extra_tables: usize,
}

impl CpuEstimator {
    /// The extra time of a unit. `changes` includes those that followed while it was open.
    /// `is_small` says that it has too few of them to fold.
    pub(crate) fn estimate_extra_us(&mut self, unit: &Unit, changes: usize, is_small: bool) -> f64 {
        if self.tables.len() > TABLES_MAX {
            self.tables.clear();
        }
        self.units += 1;
        let mut rows_us = 0.0_f64;
        let mut plans_us = 0.0_f64;
        let mut tables = 0_usize;
        for piece in unit.transactions.iter().flat_map(|one| &one.pieces) {
            for change in piece.changes() {
                let Some(mapped) = table_of(change, piece.targets()) else {
                    continue;
                };
                if is_small {
                    rows_us += estimate_lookup_us(change, mapped);
                }
                if !matches!(change, Change::Insert { .. })
                    && mapped.relation().hindrances.many_partitions
                {
                    rows_us += CUSTOM_PLAN_US;
                }
                if let Change::Insert { new, .. } | Change::Update { new, .. } = change {
                    let columns_us = COLUMN_US * mapped.columns().len() as f64;
                    let bytes_us = BYTE_US * new.len() as f64;
                    rows_us += (bytes_us + columns_us - NARROW_ROW_US).max(0.0);
                }
            }
            for mapped in piece.targets().iter().flatten() {
                let table = self.tables.entry(mapped.relation().oid).or_default();
                if table.last_unit == self.units {
                    continue;
                }
                table.last_unit = self.units;
                table.units += 1;
                tables += 1;
                if table.units <= PLANNED_UNITS {
                    plans_us += PLAN_US;
                    if mapped.column_map().checks_plans() {
                        plans_us += PLAN_CHECK_US;
                    }
                }
            }
        }
        let scale = changes as f64 / unit.change_count().max(1) as f64;
        self.extra_tables = tables.saturating_sub(FEW_TABLES);
        rows_us * scale + plans_us + TABLE_US * self.extra_tables as f64
    }

    /// The time that another session needs to plan the statements of all tables.
    pub(crate) fn estimate_planning_us(&self) -> f64 {
        PLAN_US * self.tables.len() as f64
    }
}

/// The time that a fold would save in finding the change's row.
fn estimate_lookup_us(change: &Change, mapped: &Mapped) -> f64 {
    let allowed = mapped.batch().allowed;
    if !allowed.fold || matches!(change, Change::Insert { .. }) {
        0.0
    } else if allowed.needs_scan && matches!(change, Change::Delete { .. }) {
        TABLE_SCAN_US
    } else if mapped.column_map().checks_plans() {
        KEY_SCAN_US
    } else {
        0.0
    }
}

//! Estimates the CPU time that a unit needs beyond that of narrow rows in a few tables.
//!
//! Large rows, many tables and first plans make a unit slow although it waits for nothing. The
//! estimate affects only the size of units and the moment at which more workers are tried.
//! Some row lookups are slow only in units too small to *fold* (to merge their changes into
//! multi-row statements), and more workers would keep units small.

use std::collections::HashMap;

use walbraid_schemas::envelope::Change;

use crate::mapping::{Mapped, table_of};
use crate::transaction::unit::Unit;

/// The cost of parsing, compressing and writing a row: per byte, and (`COLUMN_US`) per column.
const BYTE_US: f64 = 0.1;
const COLUMN_US: f64 = 0.5;
/// The part of a row's cost that `pace::cheap_us` already includes.
const NARROW_ROW_US: f64 = 20.0;
const EXTRA_TABLE_US: f64 = 100.0;
const FEW_TABLES: usize = 8;
/// The cost of planning a table's statements, in each of its first `PLANNED_UNITS` units.
const PLAN_US: f64 = 1_000.0;
const PLANNED_UNITS: u64 = 4;
/// The additional planning cost for a table whose statements verify that they use its key's index.
const PLAN_CHECK_US: f64 = 10_000.0;
/// The cost of one row's own lookup: by an ordered index scan, or (`TABLE_SCAN_US`) by no index.
const KEY_SCAN_US: f64 = 100.0;
const TABLE_SCAN_US: f64 = 2_000.0;
/// The planning cost for each row of a table with many partitions, whose plans are not cached.
const CUSTOM_PLAN_US: f64 = 150.0;
const REMEMBERED_TABLES_MAX: usize = 16_384;

#[derive(Debug, Default)]
struct TableUse {
    unit_count: u64,
    last_unit: u64,
}

#[derive(Debug, Default)]
pub(crate) struct CpuEstimator {
    tables_by_oid: HashMap<u32, TableUse>,
    unit_count: u64,
    /// The number of tables in the last estimated unit beyond the first `FEW_TABLES`.
    pub(crate) extra_tables: usize,
}

impl CpuEstimator {
    /// Estimates a unit's CPU time beyond that of narrow rows. `changes` includes those that came
    /// after it was sent. `is_small` means that it is too small for multi-row UPDATEs and DELETEs.
    pub(crate) fn estimate_extra_us(&mut self, unit: &Unit, changes: usize, is_small: bool) -> f64 {
        if self.tables_by_oid.len() > REMEMBERED_TABLES_MAX {
            self.tables_by_oid.clear();
        }
        self.unit_count += 1;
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
                let table = self.tables_by_oid.entry(mapped.relation().oid).or_default();
                if table.last_unit == self.unit_count {
                    continue;
                }
                table.last_unit = self.unit_count;
                table.unit_count += 1;
                tables += 1;
                if table.unit_count <= PLANNED_UNITS {
                    plans_us += PLAN_US;
                    if mapped.column_map().checks_plans() {
                        plans_us += PLAN_CHECK_US;
                    }
                }
            }
        }
        let scale = changes as f64 / unit.change_count().max(1) as f64;
        self.extra_tables = tables.saturating_sub(FEW_TABLES);
        rows_us * scale + plans_us + EXTRA_TABLE_US * self.extra_tables as f64
    }

    pub(crate) fn estimate_planning_us(&self) -> f64 {
        PLAN_US * self.tables_by_oid.len() as f64
    }
}

/// Estimates the time that a multi-row statement would save in finding the change's row.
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

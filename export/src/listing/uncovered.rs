//! Repairs the tables whose events lack a column that the settings no longer hide.

use std::collections::BTreeSet;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::repair::{ColumnChange, TableRepair};
use crate::config::ExportConfig;
use crate::state::ExportState;

/// Forgets each recorded mask and exclusion that has been removed, and repairs its table.
pub(super) fn follow_uncovered_columns(state: &mut ExportState, config: &ExportConfig) {
    let is_excluded = |table: &TableName, column: &str| {
        !(config.events).includes_column(&table.schema, &table.name, column)
    };
    let tables = state.tables().iter().filter(|(table, entry)| {
        let (mut masked, mut excluded) =
            (entry.masked_columns.iter(), entry.excluded_columns.iter());
        masked.any(|(.., name)| !config.is_masked(table, name))
            || excluded.any(|(.., former, name)| !is_excluded(former, name))
    });
    for table in Vec::from_iter(tables.map(|(table, _)| table.clone())) {
        let entry = state.change_table(&table);
        let masked = &mut entry.masked_columns;
        let unmasked =
            Vec::from_iter(masked.extract_if(.., |(.., name)| !config.is_masked(&table, name)));
        let excluded = &mut entry.excluded_columns;
        let included = Vec::from_iter(
            excluded.extract_if(.., |(.., former, name)| !is_excluded(former, name)),
        );
        // A renamed column can have a new pattern in place of the old.
        let name_now = |oid: u32, number: i16, former: String| {
            let member = state.inventory().and_then(|one| one.find_member(oid));
            let mut columns = member.into_iter().flat_map(|one| &one.columns);
            let listed = columns.find(|one| one.number == number);
            listed.map_or(former, |one| one.name.clone())
        };
        let mut names = BTreeSet::new();
        names.extend(
            unmasked
                .into_iter()
                .map(|(oid, number, name)| name_now(oid, number, name)),
        );
        names.retain(|name| !config.is_masked(&table, name));
        names.extend(
            included
                .into_iter()
                .map(|(oid, number, _, name)| name_now(oid, number, name)),
        );
        // Every snapshot so far was exported with the former settings.
        let lsn = Lsn(u64::MAX);
        let mut repair = TableRepair { state, config, lsn };
        for name in &names {
            repair.follow_column(&table, name, ColumnChange::Uncovered);
        }
    }
}

//! Repairs the tables whose events lack a column that the settings no longer hide.

use std::collections::BTreeSet;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::repair::{ColumnChange, TableRepair};
use crate::config::ExportConfig;
use crate::exposure::is_hidden;
use crate::state::ExportState;

/// Forgets each recorded mask and exclusion that has been removed, and repairs its table.
pub(super) fn follow_uncovered_columns(state: &mut ExportState, config: &ExportConfig) {
    // A move records each hidden column as both masked and excluded, so the kind proves nothing.
    let is_plain = |table: &TableName, column: &str| !is_hidden(config, table, column);
    let tables = state.tables().iter().filter(|(table, entry)| {
        (entry.masked_columns.iter()).any(|(.., name)| is_plain(table, name))
            || (entry.excluded_columns.iter()).any(|(.., former, name)| is_plain(former, name))
    });
    for table in Vec::from_iter(tables.map(|(table, _)| table.clone())) {
        let entry = state.change_table(&table);
        let (masked, excluded) = (&mut entry.masked_columns, &mut entry.excluded_columns);
        let mut uncovered =
            Vec::from_iter(masked.extract_if(.., |(.., name)| is_plain(&table, name)));
        let included = excluded.extract_if(.., |(.., former, name)| is_plain(former, name));
        uncovered.extend(included.map(|(oid, number, _, name)| (oid, number, name)));
        let mut names = BTreeSet::new();
        for (oid, number, former) in uncovered {
            // A renamed column can have a new pattern in place of the old.
            let member = state.inventory().and_then(|one| one.find_member(oid));
            let mut columns = member.into_iter().flat_map(|one| &one.columns);
            let listed = columns.find(|one| one.number == number);
            names.insert(listed.map_or(former, |one| one.name.clone()));
        }
        // Every snapshot so far was exported with the former settings.
        let lsn = Lsn(u64::MAX);
        let mut repair = TableRepair { state, config, lsn };
        for name in names.iter().filter(|name| is_plain(&table, name)) {
            repair.follow_column(&table, name, ColumnChange::Uncovered);
        }
    }
}

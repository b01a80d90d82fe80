//! Passes tables from the main reader to the replay, and back.

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::{LATE_ROWS, mark_table};
use crate::state::{ExportState, TableHold, TableListing, TableState};

/// Holds the tables whose rows are due, after the main reader's last link, which ends at `lsn`.
/// Returns whether there were any.
pub(crate) fn hold_tables(state: &mut ExportState, lsn: Lsn) -> bool {
    let due = list_tables(state, |one| one.copy.is_some() && one.hold.is_none());
    if state.is_split() {
        // The rest of the transaction gives them events, which rows can no longer replace.
        for table in &due {
            let entry = state.change_table(table);
            if let Some(copy) = &mut entry.copy {
                copy.is_first &= entry.copied_lsn > lsn;
            }
        }
        return false;
    }
    for table in &due {
        state.change_table(table).hold = Some(TableHold { lsn, mark: None });
    }
    if let Some(progress) = state.progress.as_mut().filter(|_| !due.is_empty()) {
        progress.begin_replay();
    }
    !due.is_empty()
}

/// Ends a replay that has met the main reader, unless rows are still due. Returns whether it did.
pub(crate) fn release_tables(state: &mut ExportState) -> bool {
    if state
        .tables()
        .values()
        .any(|one| one.find_due_copy().is_some())
    {
        return false;
    }
    for table in list_tables(state, |one| one.hold.is_some()) {
        let entry = state.change_table(&table);
        let mut mark = entry.hold.take().and_then(|hold| hold.mark);
        if let Some(copy) = &mut entry.copy {
            copy.is_postponed = false;
            // Rows cannot replace the changes that the replay has written.
            if entry.has_events && std::mem::take(&mut copy.is_first) && !entry.has_key() {
                mark.get_or_insert_with(|| LATE_ROWS.to_owned());
            }
        }
        match (entry.listing, mark) {
            (TableListing::Gone, _) if !entry.has_events => state.remove_table(&table),
            (TableListing::Gone, _) | (_, None) => {}
            (_, Some(reason)) => mark_table(state, &table, &reason),
        }
    }
    if let Some(progress) = &mut state.progress {
        progress.end_replay();
    }
    true
}

/// Marks a table once its events have reached the main reader's position. Readers that were emptied
/// for an earlier mark would still get the events that it is about.
pub(crate) fn mark_after_events(state: &mut ExportState, table: &TableName, reason: &str) {
    match &mut state.change_table(table).hold {
        Some(hold) => _ = hold.mark.get_or_insert_with(|| reason.to_owned()),
        None => mark_table(state, table, reason),
    }
}

fn list_tables(state: &ExportState, is_wanted: impl Fn(&TableState) -> bool) -> Vec<TableName> {
    let tables = state.tables().iter().filter(|(_, one)| is_wanted(one));
    tables.map(|(table, _)| table.clone()).collect()
}

//! Passes tables from the main reader to the replay, and back.
//!
//! A held table is *parked* while it waits for its copy, and while its rows are written. It moves
//! with the replay from its hold to its snapshot, and later from there to the main reader.
//!
//! Invariant: the progress has a start at or before the LSN of each parked table.

use std::collections::BTreeMap;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::mark_table;
use crate::state::{ExportState, TableHold, TableListing, TableState};

/// The LSN at which the rows of each complete copy are due. It is 0 for a table's first rows.
pub(crate) type DueLsns = BTreeMap<TableName, Lsn>;

/// Holds the tables whose rows are due, after the main reader's last link, which ends at `lsn`.
/// Returns whether there were any.
///
/// While the producer is busy with other copies, a table that is exported again continues unheld.
pub(crate) fn hold_tables(state: &mut ExportState, lsn: Lsn, is_producer_busy: bool) -> bool {
    settle_postponed_copies(state);
    let due = list_tables(state, |_, one| {
        let copy = one.copy.as_ref().filter(|_| one.hold.is_none());
        copy.is_some_and(|copy| copy.is_first || !is_producer_busy)
    });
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
        state.change_table(table).hold = Some(TableHold {
            lsn,
            is_parked: true,
            ..TableHold::default()
        });
    }
    if let Some(progress) = state.progress.as_mut().filter(|_| !due.is_empty()) {
        progress.keep_start(lsn, progress.clone());
    }
    !due.is_empty()
}

/// Rows cannot replace the changes that an earlier release has replayed ahead of them.
fn settle_postponed_copies(state: &mut ExportState) {
    for table in list_tables(state, |_, one| {
        one.copy.as_ref().is_some_and(|copy| copy.is_postponed)
    }) {
        let entry = state.change_table(&table);
        if let Some(copy) = &mut entry.copy {
            copy.is_postponed = false;
            copy.is_first &= !entry.has_events;
        }
    }
}

/// Chooses the tables that move with the replay, and starts one if they need it. Returns the LSN
/// of their next rows, if any are due.
///
/// A running replay's last link ends at `replay_lsn`. The main reader has passed `covered_lsn`.
pub(crate) fn plan_replay(
    state: &mut ExportState,
    due: &DueLsns,
    mut replay_lsn: Lsn,
    covered_lsn: Lsn,
) -> Option<Lsn> {
    let can_move = |table: &TableName, entry: &TableState| {
        let is_ahead = |lsn: &Lsn| find_hold_lsn(entry) < Some(*lsn) && *lsn <= covered_lsn;
        entry.hold.is_some() && (entry.copy.is_none() || due.get(table).is_some_and(is_ahead))
    };
    for table in list_tables(state, |table, one| is_moving(one) && !can_move(table, one)) {
        park_table(state, &table, replay_lsn);
    }
    settle_progress(state, replay_lsn);
    if state.find_replay().is_none() {
        let ready = state
            .tables()
            .iter()
            .filter(|(table, one)| can_move(table, one));
        replay_lsn = ready.filter_map(|(_, one)| find_hold_lsn(one)).min()?;
        state.progress.as_mut()?.begin_replay(replay_lsn);
    }
    let can_join = |table: &TableName, entry: &TableState| {
        !is_moving(entry) && can_move(table, entry) && find_hold_lsn(entry) >= Some(replay_lsn)
    };
    for table in list_tables(state, can_join) {
        if let Some(hold) = &mut state.change_table(&table).hold {
            hold.is_parked = false;
        }
    }
    let moving = state.tables().iter().filter(|(_, one)| is_moving(one));
    moving
        .filter_map(|(table, _)| due.get(table).copied())
        .min()
}

/// Parks the tables whose rows come next. No link commits from `replay_lsn` until `reached`.
pub(crate) fn park_reached_tables(
    state: &mut ExportState,
    due: &DueLsns,
    replay_lsn: Lsn,
    reached: Lsn,
) {
    for (table, lsn) in due.iter().filter(|(_, lsn)| **lsn <= reached) {
        if state.tables().get(table).is_some_and(is_moving) {
            park_table(state, table, replay_lsn.max(*lsn));
        }
    }
    settle_progress(state, replay_lsn);
}

/// Releases the tables that have met the main reader with the replay, and await no rows.
pub(crate) fn release_tables(state: &mut ExportState, replay_lsn: Lsn) {
    for table in list_tables(state, |_, one| is_moving(one) && one.copy.is_none()) {
        let entry = state.change_table(&table);
        let mark = entry.hold.take().and_then(|hold| hold.mark);
        match (entry.listing, mark) {
            (TableListing::Gone, _) if !entry.has_events => state.remove_table(&table),
            (TableListing::Gone, _) | (_, None) => {}
            (_, Some(reason)) => mark_table(state, &table, &reason),
        }
    }
    settle_progress(state, replay_lsn);
}

fn park_table(state: &mut ExportState, table: &TableName, lsn: Lsn) {
    if let Some(hold) = &mut state.change_table(table).hold {
        hold.lsn = hold.lsn.max(lsn);
        hold.is_parked = true;
    }
}

/// Keeps the starts that parked tables need, and ends a replay that has no tables.
fn settle_progress(state: &mut ExportState, replay_lsn: Lsn) {
    let has_moving_table = state.tables().values().any(is_moving);
    let parked = state.tables().values().filter(|one| !is_moving(one));
    let parked = Vec::from_iter(parked.filter_map(find_hold_lsn));
    let Some(progress) = &mut state.progress else {
        return;
    };
    if let Some(replay) = progress.replay.clone() {
        progress.keep_start(replay_lsn, *replay);
    }
    progress.retain_starts(&parked);
    if !has_moving_table {
        progress.end_replay();
    }
}

fn is_moving(entry: &TableState) -> bool {
    entry.hold.as_ref().is_some_and(|hold| !hold.is_parked)
}

fn find_hold_lsn(entry: &TableState) -> Option<Lsn> {
    entry.hold.as_ref().map(|hold| hold.lsn)
}

fn list_tables(
    state: &ExportState,
    is_wanted: impl Fn(&TableName, &TableState) -> bool,
) -> Vec<TableName> {
    let tables = state
        .tables()
        .iter()
        .filter(|(table, one)| is_wanted(table, one));
    tables.map(|(table, _)| table.clone()).collect()
}

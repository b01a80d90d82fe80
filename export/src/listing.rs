//! Decides which tables need their rows exported, or a mark.
//!
//! Invariant: a reader that keeps the last event of each key has the table's rows, or the table is
//! marked, or its rows are due. A table that is new to the export gets its existing rows. `changes`
//! and `comparison` find what changed without events, in the stream and between inventories, and
//! `repair` acts on it.

mod arrival;
mod changes;
mod comparison;
mod former_names;
mod hold;
mod inherited_columns;
mod marks;
mod origins;
mod rebase;
mod renames;
mod repair;
mod root_exclusions;
#[cfg(test)]
mod tests;
mod uncovered;

use std::collections::BTreeSet;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Inventory, TableName};

pub(crate) use self::arrival::{InventoryQueue, has_followed};
pub(crate) use self::changes::{find_known_key, follow_row, follow_schema_change, follow_truncate};
use self::comparison::{compare_columns, compare_members};
pub(crate) use self::former_names::check_former_name;
use self::former_names::note_former_names;
pub(crate) use self::hold::{
    DueLsns, hold_tables, park_reached_tables, plan_replay, release_tables,
};
pub(crate) use self::inherited_columns::follow_inherited_columns;
pub use self::marks::advise_on_mark;
use self::marks::{begin_repair, clear_mark};
pub(crate) use self::marks::{
    describe_rewind, finish_copy, mark_changed_keys, mark_lost_keys, mark_messages,
    mark_placeholders, mark_table, mark_transactions,
};
use self::origins::note_listed_origins;
pub(crate) use self::origins::{check_origins, follow_column_origins};
pub(crate) use self::rebase::rebase_state;
use self::renames::compare_unlisted_sources;
pub(crate) use self::renames::{note_alias, settle_renames};
use self::repair::TableRepair;
use self::root_exclusions::note_root_exclusions;
pub(crate) use self::root_exclusions::trace_root_exclusions;
use self::uncovered::follow_uncovered_columns;
use crate::config::ExportConfig;
use crate::state::{CopyState, ExportRequest, ExportState, TableListing};

pub(crate) const LATE_ROWS: &str =
    "it has no key, and its existing rows follow some of its changes";
const LEFT_ROWS: &str = "it has gone, and a shared topic still has its rows";
const REPLACED: &str = "it was replaced by another table";

/// Brings the tables in line with the filters, and with `new` if that is later than the last one.
pub(crate) fn follow_inventory(state: &mut ExportState, config: &ExportConfig, new: Inventory) {
    let old = state.inventory().cloned();
    let new = match &old {
        Some(old) if old.taken >= new.taken => old.clone(),
        _ => new,
    };
    let mut targets = BTreeSet::from_iter(new.list_targets());
    targets.retain(|table| config.includes(table));
    let before = old
        .as_ref()
        .map(|old| BTreeSet::from_iter(old.list_targets()));
    let members = old.as_ref().map(|old| compare_members(state, old, &new));
    let (mut members, lsn) = (members.unwrap_or_default(), Lsn(new.taken.1));
    compare_unlisted_sources(state, &new, &mut members);
    if let Some(old) = &old {
        note_former_names(state, config, old, &new);
        note_root_exclusions(state, config, old, &new);
    }
    let mut repair = TableRepair { state, config, lsn };
    if let Some(old) = old.as_ref().filter(|old| old.taken < new.taken) {
        compare_columns(&mut repair, old, &new);
    }
    for &table in &targets {
        let mut divergences = members.remove(table).unwrap_or_default();
        let entry = repair.state.tables().get(table);
        let listing = entry.map(|one| one.listing);
        let deferred = entry.and_then(|one| one.deferred.clone());
        let deferred = deferred.filter(|(since, _)| *since <= lsn).map(|one| one.1);
        if deferred.is_some() {
            repair.state.change_table(table).deferred = None;
        }
        if listing != Some(TableListing::Listed) {
            let may_have_rows = !divergences.is_empty()
                || deferred.as_ref().is_some_and(|one| !one.needs_deletes)
                || before.as_ref().is_none_or(|all| all.contains(table));
            divergences.clear();
            let entry = repair.state.change_table(table);
            entry.listing = TableListing::Listed;
            let is_outbox = entry
                .former_name
                .iter()
                .chain([table])
                .any(|one| config.is_outbox(one));
            if may_have_rows && config.exports_existing_rows && !is_outbox {
                entry.copy = Some(CopyState::request(!entry.has_events || old.is_none()));
                if entry.has_events
                    && entry.find_key() == Some(&[])
                    && listing != Some(TableListing::Gone)
                {
                    mark_table(repair.state, table, LATE_ROWS);
                }
            }
        }
        if listing == Some(TableListing::Gone) {
            let reason = "it was dropped, unpublished or excluded for a time";
            mark_table(repair.state, table, reason);
        }
        for divergence in divergences.into_iter().chain(deferred) {
            repair.repair_table(table, divergence);
        }
    }
    note_listed_origins(state, config, old.as_ref(), &new);
    retire_tables(state, config, &targets);
    drop((targets, before));
    if new.is_streaming
        && !config.events.message_prefixes.is_empty()
        && old.is_none_or(|old| old.taken < new.taken)
    {
        tracing::warn!(
            event = "export_messages_unsafe",
            hint = "Upgrade the producer, or restart it with \"export.message_prefixes\".",
            "a producer of release 0.3.0 streams transactions, so a message can appear after its \
             ROLLBACK TO"
        );
    }
    state.set_inventory(new);
    follow_uncovered_columns(state, config);
    settle_renames(state);
    settle_unlisted(state, config);
}

/// Repairs a table whose change at `lsn` gives no event, because the producer has withheld `what`.
pub(crate) fn follow_withheld(
    state: &mut ExportState,
    config: &ExportConfig,
    table: &TableName,
    what: &str,
    lsn: Lsn,
) {
    let reason = format!("the producer has withheld {what} for a time");
    if config.is_outbox(table) {
        return mark_table(state, table, &reason);
    }
    TableRepair { state, config, lsn }.follow_gap(table, &reason, TableRepair::repair_keys);
}

/// Notes which listed tables are not among `targets` any more.
fn retire_tables(state: &mut ExportState, config: &ExportConfig, targets: &BTreeSet<&TableName>) {
    let is_gone = |table: &&TableName| !targets.contains(*table);
    let listed = state
        .tables()
        .iter()
        .filter(|(_, one)| one.listing == TableListing::Listed);
    for table in Vec::from_iter(listed.map(|(table, _)| table).filter(is_gone).cloned()) {
        // Changes that precede the table's copy can still follow, and need `copied_lsn`.
        let entry = state.change_table(&table);
        (entry.listing, entry.copy, entry.mark) = (TableListing::Gone, None, None);
        entry.forget_history();
        if !entry.has_events && entry.hold.is_none() {
            state.remove_table(&table);
        } else if entry.has_events && is_in_shared_topic(config, &table) {
            mark_table(state, &table, LEFT_ROWS);
        }
    }
}

/// Marks the tables that wrote to a shared topic, and were gone before an inventory listed them.
/// Returns whether one still needs a later inventory.
pub(crate) fn settle_unlisted(state: &mut ExportState, config: &ExportConfig) -> bool {
    let taken_lsn = Lsn(state.inventory().map_or(0, |one| one.taken.1));
    let unlisted = state.tables().iter().filter(|(table, one)| {
        one.listing == TableListing::Unlisted && one.has_events && is_in_shared_topic(config, table)
    });
    let unlisted = unlisted.filter_map(|(table, one)| Some((table.clone(), one.identity?.1)));
    let (gone, open): (Vec<_>, Vec<_>) = unlisted.partition(|(_, lsn)| *lsn < taken_lsn);
    for (table, _) in gone {
        state.change_table(&table).listing = TableListing::Gone;
        mark_table(state, &table, LEFT_ROWS);
    }
    !open.is_empty()
}

/// Whether a route gives the table a topic that other tables can have too.
pub(crate) fn is_in_shared_topic(config: &ExportConfig, table: &TableName) -> bool {
    config.events.has_shared_topic(&table.schema, &table.name) && !config.is_outbox(table)
}

/// Makes the export start again, and marks the tables that have events. Earlier marks stay.
pub(crate) fn reset_state(state: &mut ExportState) {
    state.reset_progress();
    state.forget_inventory();
    for table in Vec::from_iter(state.tables().keys().cloned()) {
        let entry = state.change_table(&table);
        entry.copy = None;
        entry.hold = None;
        entry.forget_snapshots();
        entry.forget_history();
        if !entry.has_events && entry.mark.is_none() {
            state.remove_table(&table);
        } else if entry.listing != TableListing::Gone {
            entry.listing = TableListing::Unlisted;
            mark_table(
                state,
                &table,
                "the export was reset, so changes may be missing",
            );
        }
    }
}

/// Carries out the requests. After a reset, the state has no progress.
pub(crate) fn follow_requests(state: &mut ExportState) {
    for request in state.take_requests() {
        let is_current = |table| {
            let entry = state.tables().get(table);
            entry.is_some_and(|entry| entry.listing != TableListing::Gone)
        };
        match &request {
            ExportRequest::Again { table } if is_current(table) => begin_repair(state, table),
            ExportRequest::ClearMark { table } if state.tables().contains_key(table) => {
                clear_mark(state, table);
            }
            ExportRequest::Again { .. } | ExportRequest::ClearMark { .. } => {}
            ExportRequest::AcceptSchema { table, subjects } => {
                state
                    .change_table(table)
                    .schemas
                    .accepted
                    .clone_from(subjects);
            }
            ExportRequest::Mark { table, reason } => match table {
                Some(table) => mark_lost_keys(state, table, reason),
                None => mark_messages(state, reason),
            },
            ExportRequest::Reset => reset_state(state),
        }
    }
}

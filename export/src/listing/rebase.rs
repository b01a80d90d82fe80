//! Translates an export's state to another server that has the same tables.
//!
//! Invariant: no OID, column number or LSN of the old server remains, even if the new one is its
//! clone. Tables and columns are matched by name. What does not match gets its rows or a mark.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Inventory, Member, MemberColumn, TableName};

use super::former_names::find_guarded_name;
use super::inherited_columns::inherit_hidden_columns;
use super::repair::{ColumnChange, TableRepair};
use super::{follow_inventory, mark_table};
use crate::config::ExportConfig;
use crate::state::{ExportProgress, ExportState, TableListing};

const UNFINISHED_COPY: &str = "the export moved to another server before the table had caught up";
const UNKNOWN_TABLE: &str = "it may have had rows when the export moved to another server";

/// The published tables of both servers. A partitioned table is described by one partition.
pub(super) struct ServerTables<'a> {
    pub(super) old: BTreeMap<&'a TableName, &'a Member>,
    pub(super) new: BTreeMap<&'a TableName, &'a Member>,
    /// The exported tables whose name only the new server has.
    pub(super) added: Vec<&'a Member>,
    /// Whether the new server's inventory can show migrations from after the start.
    pub(super) is_late: bool,
}

/// The state that continues `former` after `start`, on the server of `baseline`. That inventory
/// `is_late` if migrations can lie between the start and it.
pub(crate) fn rebase_state(
    former: &ExportState,
    config: &ExportConfig,
    baseline: &Inventory,
    start: Lsn,
    is_late: bool,
) -> ExportState {
    let mut state = ExportState::default();
    state.set_inventory(baseline.clone());
    // The successor of an export that never started is a new export.
    let Some(old) = former.inventory() else {
        return state;
    };
    state.progress = Some(ExportProgress::start_unread(start));
    state.requests.clone_from(&former.requests);
    for (topic, route) in former.routes() {
        state.change_route(topic, |own| own.clone_from(route));
    }
    let old_names = BTreeSet::from_iter(old.list_targets());
    let new = choose_members(baseline);
    let mut added = Vec::from_iter(new.values().copied());
    added.retain(|one| !old_names.contains(one.target()) && config.includes(one.target()));
    let tables = ServerTables {
        old: choose_members(old),
        new,
        added,
        is_late,
    };
    for (name, entry) in former.tables() {
        state.change_table(name).clone_from(entry);
        rebase_table(&mut state, name, &tables);
        restart_copy(&mut state, name, former);
    }
    inherit_hidden_columns(&mut state, config, former, &tables);
    for member in &tables.added {
        follow_added_table(&mut state, config, former, &tables, member);
    }
    let mut repair = TableRepair {
        state: &mut state,
        config,
        lsn: Lsn::INVALID,
    };
    for (name, was) in &tables.old {
        if let Some(now) = tables.new.get(name) {
            compare_names(&mut repair, was, now, tables.is_late);
        }
    }
    follow_inventory(&mut state, config, baseline.clone());
    state
}

fn choose_members(inventory: &Inventory) -> BTreeMap<&TableName, &Member> {
    let members = inventory.members.iter();
    let published = members.filter(|one| !one.routes.is_empty());
    published.map(|one| (one.target(), one)).collect()
}

/// An open question gets the lowest LSN, so that the baseline settles it.
fn rebase_table(state: &mut ExportState, name: &TableName, tables: &ServerTables<'_>) {
    let entry = state.change_table(name);
    // No table has OID 0, so whichever takes the name of an unlisted one replaces it.
    let absent_oid = (entry.listing == TableListing::Unlisted).then_some(0);
    let oid = tables.new.get(name).map(|one| one.target_oid());
    let identity = oid.or(absent_oid).map(|oid| (oid, Lsn::INVALID));
    entry.identity = entry.identity.and(identity);
    entry.renamed_lsn = entry.renamed_lsn.and(Some(Lsn::INVALID));
    if let Some((lsn, _)) = &mut entry.deferred {
        *lsn = Lsn::INVALID;
    }
    entry.forget_snapshots();
    if let Some(origins) = &mut entry.origins {
        origins.forget_numbers();
    }
    entry.truncated_lsn = None;
    entry.definitions.clear();
    entry.unlisted_sources.clear();
    entry.masked_columns.clear();
    entry.excluded_columns.clear();
    entry.root_exclusions.clear();
    entry.inherited_columns.clear();
}

/// Requests due rows from the new server. The changes that a replay has not written are lost.
fn restart_copy(state: &mut ExportState, name: &TableName, former: &ExportState) {
    let entry = state.change_table(name);
    let hold = entry.hold.take();
    if entry.listing == TableListing::Gone {
        return;
    }
    let progress = former.progress.as_ref();
    let has_lost_changes = hold.is_some()
        && progress.is_some_and(|one| one.find_oldest().exported_lsn < one.exported_lsn);
    let copy = entry.copy.take();
    let repeats_rows = !entry.has_key() && copy.as_ref().is_some_and(|one| one.rows > 0);
    if copy.is_some() || has_lost_changes && !entry.has_events {
        entry.copy = Some(copy.unwrap_or_default().renew(!entry.has_events));
    }
    let is_incomplete = entry.has_events && (has_lost_changes || repeats_rows);
    if let Some(reason) = hold.and_then(|one| one.mark) {
        mark_table(state, name, &reason);
    } else if is_incomplete {
        mark_table(state, name, UNFINISHED_COPY);
    }
}

/// A table with a new name may be any whose name has gone. One with the same columns comes first.
fn follow_added_table(
    state: &mut ExportState,
    config: &ExportConfig,
    former: &ExportState,
    tables: &ServerTables<'_>,
    now: &Member,
) {
    let is_alike = |was: &Member| {
        let mut columns = was.columns.iter();
        columns.all(|one| find_column(now, &one.name).is_some())
    };
    let mut origins = Vec::from_iter(tables.old.values().copied());
    origins.retain(|was| !tables.new.contains_key(was.target()));
    origins.sort_by_key(|was| !is_alike(was));
    let mut origins = origins.into_iter();
    if let Some(name) = origins.find_map(|was| find_guarded_name(former, config, was)) {
        state.change_table(now.target()).former_name = Some(name);
    }
    if !config.exports_existing_rows && !config.is_outbox(now.target()) {
        mark_table(state, now.target(), UNKNOWN_TABLE);
    }
}

/// A column that had another type on the new server all along has received the same values.
fn compare_names(repair: &mut TableRepair<'_>, was: &Member, now: &Member, is_late: bool) {
    let table = now.target();
    let mut has_lost_column = false;
    for column in &was.columns {
        if find_column(now, &column.name).is_none() {
            has_lost_column = true;
            repair.follow_column(table, &column.name, ColumnChange::Dropped);
        }
    }
    for column in &now.columns {
        let change = match find_column(was, &column.name) {
            Some(before) if is_late && before.kind != column.kind => ColumnChange::Rewritten,
            Some(_) => continue,
            None if has_lost_column => ColumnChange::Replaced,
            None if column.has_missing => ColumnChange::Defaulted,
            None if column.is_blank => ColumnChange::Added,
            None => ColumnChange::Computed,
        };
        repair.follow_column(table, &column.name, change);
    }
}

pub(super) fn find_column<'m>(member: &'m Member, name: &str) -> Option<&'m MemberColumn> {
    member.columns.iter().find(|one| one.name == name)
}

//! Finds what changed without events between two inventories.
//!
//! The columns of a table whose commands were all replicated are left to those commands. For any
//! other table the catalog must do. It does not show a USING expression, so every change of type
//! that rewrites the table counts.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::inventory::{
    Entry, Inventory, Member, MemberColumn, RowAge, Storage, TableName, differences,
};

use super::REPLACED;
use super::repair::{ColumnChange, TableRepair};
use crate::state::{ExportState, TableDivergence};

const UNEXPLAINED_REWRITE: &str = "it was rewritten and may have been unlogged for a time";

/// For each table, the changes of the set of rows that is published under its name.
pub(super) fn compare_members(
    state: &ExportState,
    old: &Inventory,
    new: &Inventory,
) -> BTreeMap<TableName, Vec<TableDivergence>> {
    // A replicated command says whether its rewrite made the table unlogged. The capture of 0.2.0
    // does not say so for a new table.
    let mut explained = new.clone();
    for member in &mut explained.members {
        if member.storage == Storage::Rewritten
            && old.find_member(member.oid).is_some()
            && old.is_table_captured_until(new, member.oid)
        {
            member.storage = Storage::Other;
        }
    }
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for difference in differences(old, &explained) {
        let (member, event) = (difference.member, difference.event);
        let cause = MarkCause::from_name(difference.cause);
        let removes_rows = cause.removes_rows();
        // The first row of the table's successor has been followed already.
        let identity = (state.tables().get(member.target())).and_then(|one| one.identity);
        if removes_rows && member.root.is_none() && identity.is_some_and(|one| one.0 != member.oid)
        {
            continue;
        }
        let divergence = TableDivergence {
            reason: match member.root {
                Some(_) => format!("partition {} {event}", member.table),
                None => format!("it {event}"),
            },
            needs_deletes: cause.needs_deletes(),
            may_add_rows: !removes_rows,
        };
        let all = found.entry(member.target().clone()).or_default();
        all.push(divergence);
    }
    found
}

/// Compares the published members of `new` with `old`, and with the rows that came in between.
pub(super) fn compare_columns(repair: &mut TableRepair<'_>, old: &Inventory, new: &Inventory) {
    let relabeled = list_relabeled_enums(old, new);
    let mut targets = BTreeSet::new();
    for now in new.members.iter().filter(|one| !one.routes.is_empty()) {
        let table = now.target();
        if repair.find_table(table).is_none() {
            continue;
        }
        let was = old.find_member(now.oid);
        let is_captured = old.is_table_captured_until(new, now.oid);
        let is_new = was.is_none() && now.oid > old.last_oid;
        match was {
            Some(was) if !is_captured => compare_member(repair, was, now),
            None if !is_captured && is_new => examine_new_member(repair, now),
            _ => {}
        }
        if now.root.is_some() && (was.is_some() || is_new) {
            compare_partition(repair, (was, now), Lsn(old.taken.1));
        }
        for column in &now.columns {
            let is_relabeled = |oid: &u32| {
                relabeled.contains(oid) || is_new && *oid > old.last_oid && was_altered(new, *oid)
            };
            if column.enums.iter().any(is_relabeled) {
                repair.follow_column(table, &column.name, ColumnChange::Relabeled);
            }
            if was.is_some_and(|was| is_reinterpreted(was, now, column)) {
                repair.follow_column(table, &column.name, ColumnChange::Rewritten);
            }
        }
        if targets.insert(table) {
            // A commit becomes visible a moment after its LSN, so the inventory can lack it.
            let is_unaltered = was.is_some_and(|was| {
                has_same_columns(was, now) && was.last_column == now.last_column
            });
            let seen_lsn = if is_unaltered {
                Lsn(old.taken.1)
            } else {
                repair.lsn
            };
            for columns in take_definitions(repair, table, seen_lsn) {
                if !is_captured {
                    compare_definition(repair, &columns, now, was);
                }
            }
            compare_identity(repair, now);
        }
    }
}

fn compare_member(repair: &mut TableRepair<'_>, was: &Member, now: &Member) {
    let (table, mut explains_rewrite) = (now.target(), false);
    for before in &was.columns {
        if find_number(now, before.number).is_none() {
            repair.follow_column(table, &before.name, ColumnChange::Dropped);
        }
    }
    for column in &now.columns {
        let before = find_number(was, column.number);
        if let Some(before) = before.filter(|before| before.name != column.name) {
            repair.follow_column(table, &column.name, ColumnChange::Renamed(&before.name));
        }
        let change = match before {
            Some(before) if is_recomputed((was, before), (now, column)) => ColumnChange::Rewritten,
            Some(_) => continue,
            None if column.has_missing => ColumnChange::Defaulted,
            None if now.is_rewritten_since(was.file) && !column.is_blank => ColumnChange::Computed,
            None => ColumnChange::Added,
        };
        explains_rewrite |= matches!(change, ColumnChange::Rewritten | ColumnChange::Computed);
        repair.follow_column(table, &column.name, change);
    }
    // A change of a column hides what created the file, such as SET LOGGED or a generated column.
    let is_hidden = now.first_row == RowAge::Same || was.columns.len() != now.columns.len();
    if was.file != now.file && now.storage == Storage::Other && is_hidden && !explains_rewrite {
        repair.follow_unlogged(table, UNEXPLAINED_REWRITE);
    }
    // A change of type creates the constraint again. Earlier producers list neither number.
    if was.added_key != now.added_key
        && now.added_key != 0
        && was.last_column > 0
        && has_same_columns(was, now)
    {
        repair.follow_new_key(table);
    }
}

/// Rows that ALTER TABLE wrote rule out that only VACUUM FULL has touched the column.
fn is_recomputed(
    (was, before): (&Member, &MemberColumn),
    (now, column): (&Member, &MemberColumn),
) -> bool {
    now.is_recomputed(was, before, column)
        || was.file != now.file && now.first_row == RowAge::Same && before.xid != column.xid
}

/// PostgreSQL publishes no TRUNCATE that names partitions instead of their root. `since` is the
/// position of the earlier inventory.
fn compare_partition(
    repair: &mut TableRepair<'_>,
    (was, now): (Option<&Member>, &Member),
    since: Lsn,
) {
    let is_unaltered = match was {
        Some(was) => has_same_columns(was, now),
        None => now.columns.iter().all(|one| one.is_original),
    };
    let has_new_file = was.map_or(now.oid, |was| was.file) != now.file;
    let has_lost_rows = now.storage == Storage::Truncated || now.first_row == RowAge::Later;
    let truncated_lsn = repair
        .find_table(now.target())
        .and_then(|one| one.truncated_lsn);
    if has_new_file && is_unaltered && has_lost_rows && truncated_lsn < Some(since) {
        let reason = format!(
            "partition {} may have been truncated separately from its root",
            now.table
        );
        repair.repair_table(now.target(), TableDivergence::of_stale_rows(&reason));
    }
}

/// A table's first file node is its OID, so another one shows a rewrite since its creation.
fn examine_new_member(repair: &mut TableRepair<'_>, now: &Member) {
    if now.added_key != 0 {
        repair.follow_new_key(now.target());
    }
    if !now.is_rewritten_since(now.oid) {
        return;
    }
    if now.storage == Storage::Rewritten && now.columns.iter().all(|one| one.is_original) {
        repair.follow_unlogged(now.target(), UNEXPLAINED_REWRITE);
    }
    let altered = now.columns.iter();
    for column in altered.filter(|one| !one.is_original && !one.is_blank) {
        repair.follow_column(now.target(), &column.name, ColumnChange::Rewritten);
    }
}

/// Whether a change of type kept the column's bytes and gave them another meaning.
fn is_reinterpreted(was: &Member, now: &Member, column: &MemberColumn) -> bool {
    let is_ambiguous = |kind: &str| matches!(kind, "timestamp" | "timestamptz" | "oid");
    was.file == now.file
        && find_number(was, column.number).is_some_and(|before| {
            let kinds = [before.kind.as_str(), column.kind.as_str()];
            kinds[0] != kinds[1] && !kinds.contains(&"user") && kinds.into_iter().any(is_ambiguous)
        })
}

/// Removes the definitions of the rows that precede `lsn` from the state.
fn take_definitions(repair: &mut TableRepair<'_>, table: &TableName, lsn: Lsn) -> Vec<Vec<String>> {
    let is_due = |one: &(Lsn, Vec<String>)| one.0 < lsn;
    let entry = repair.find_table(table);
    if !entry.is_some_and(|entry| entry.definitions.iter().any(is_due)) {
        return Vec::new();
    }
    let definitions = &mut repair.state.change_table(table).definitions;
    let due = definitions.extract_if(.., |one| is_due(one));
    due.map(|(_, columns)| columns).collect()
}

/// Compares the columns of rows that matched no inventory with the member's.
fn compare_definition(
    repair: &mut TableRepair<'_>,
    names: &[String],
    now: &Member,
    was: Option<&Member>,
) {
    let table = now.target();
    let is_kept = |name: &&String| now.columns.iter().any(|one| one.name == **name);
    let (kept, gone): (Vec<_>, Vec<_>) = names.iter().partition(is_kept);
    for name in &gone {
        repair.follow_column(table, name, ColumnChange::Dropped);
    }
    let mut kept = kept.into_iter();
    for column in &now.columns {
        let change = match names.iter().position(|name| *name == column.name) {
            // A partition can order its columns differently from its root.
            Some(_) if now.root.is_some() => continue,
            Some(_) if kept.next() != Some(&column.name) => ColumnChange::Replaced,
            Some(at) if was.is_none() && has_moved(now, column, at) => ColumnChange::Replaced,
            Some(_) if was.is_some_and(|was| follows_brief_column(was, now, column)) => {
                ColumnChange::Replaced
            }
            Some(_) => continue,
            None if !gone.is_empty() => ColumnChange::Replaced,
            None if was.is_none() && column.has_missing => ColumnChange::Defaulted,
            None => continue,
        };
        repair.follow_column(table, &column.name, change);
    }
}

/// Whether a column that rows had at `index` may have been added later, after one was dropped.
fn has_moved(now: &Member, column: &MemberColumn, index: usize) -> bool {
    let follows_gap = usize::try_from(column.number).is_ok_and(|number| number > index + 1);
    follows_gap && !column.is_original && now.entry == Entry::Created
}

/// Whether an earlier column was both added and dropped since `was`, perhaps under the same name.
fn follows_brief_column(was: &Member, now: &Member, column: &MemberColumn) -> bool {
    was.last_column > 0
        && (was.last_column + 1..column.number).any(|number| find_number(now, number).is_none())
}

/// Finds a table that was replaced after its last rows.
fn compare_identity(repair: &mut TableRepair<'_>, now: &Member) {
    let (table, lsn) = (now.target(), repair.lsn);
    let identity = repair.find_table(table).and_then(|one| one.identity);
    if now.root.is_some() == now.root_oid.is_some()
        && identity.is_some_and(|(oid, since)| oid != now.target_oid() && since < lsn)
    {
        repair.repair_table(table, TableDivergence::of_stale_rows(REPLACED));
        repair.state.change_table(table).identity = None;
    }
}

fn list_relabeled_enums(old: &Inventory, new: &Inventory) -> BTreeSet<u32> {
    let is_renamed = |now: &&(u32, u32, u32)| {
        let at = (old.labels).binary_search_by_key(&(now.0, now.1), |was| (was.0, was.1));
        at.is_ok_and(|at| old.labels[at] != **now)
    };
    let renamed = new.labels.iter().filter(is_renamed);
    renamed.map(|label| label.0).collect()
}

/// Whether a label of the enum was added or renamed after its creation.
fn was_altered(inventory: &Inventory, oid: u32) -> bool {
    inventory
        .labels
        .iter()
        .any(|&(owner, label, xid)| owner == oid && label > 1 && xid != 0)
}

fn has_same_columns(was: &Member, now: &Member) -> bool {
    let version = |one: &MemberColumn| (one.number, one.xid);
    was.columns
        .iter()
        .map(version)
        .eq(now.columns.iter().map(version))
}

fn find_number(member: &Member, number: i16) -> Option<&MemberColumn> {
    member.columns.iter().find(|one| one.number == number)
}

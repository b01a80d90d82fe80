//! Finds tables whose changes were published under another name than they are listed with.

use std::collections::{BTreeMap, HashMap};

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Inventory, TableName};

use super::mark_table;
use crate::state::{ExportState, TableDivergence, TableListing, TableState};

/// Notes that the table with this OID committed changes at `lsn` under `name`, which need not be
/// exported. Returns true if the inventory has another name for it.
pub(crate) fn note_alias(
    state: &mut ExportState,
    (oid, name): (u32, &TableName),
    lsn: Lsn,
) -> bool {
    let members = state.inventory().map_or(&[][..], |one| &one.members);
    let member = state.inventory().and_then(|one| one.find_member(oid));
    let Some(member) = member.or_else(|| members.iter().find(|one| one.root_oid == Some(oid)))
    else {
        note_unlisted_source(state, (oid, name), lsn);
        return false;
    };
    let listed = member.target().clone();
    if listed != *name {
        suspect_rename(state, &listed, lsn);
    }
    listed != *name
}

fn note_unlisted_source(state: &mut ExportState, (oid, name): (u32, &TableName), lsn: Lsn) {
    let has_source = |entry: &TableState| entry.unlisted_sources.iter().any(|one| one.0 == oid);
    let names = state.tables().iter().filter(|(_, entry)| has_source(entry));
    let names = Vec::from_iter(names.map(|(table, _)| table.clone()));
    if !names.contains(name) {
        state.change_table(name).unlisted_sources.push((oid, lsn));
        for earlier in &names {
            suspect_rename(state, earlier, lsn);
        }
    }
}

/// Notes that a table had changes under another name after it had this one.
fn suspect_rename(state: &mut ExportState, table: &TableName, lsn: Lsn) {
    let entry = state.tables().get(table);
    if entry.is_some_and(|one| one.copied_lsn <= lsn && one.renamed_lsn != Some(lsn)) {
        state.change_table(table).renamed_lsn = Some(lsn);
    }
}

/// Adds a divergence for each table that was filled under another name before `new` listed it.
pub(super) fn compare_unlisted_sources(
    state: &mut ExportState,
    new: &Inventory,
    found: &mut BTreeMap<TableName, Vec<TableDivergence>>,
) {
    let targets: HashMap<_, _> = new
        .members
        .iter()
        .map(|one| (one.target_oid(), one.target()))
        .collect();
    // A commit becomes visible a moment after its LSN, so one inventory can miss a new table.
    let earlier = state.inventory().filter(|old| old.taken < new.taken);
    let earlier_lsn = earlier.map_or(0, |old| old.taken.1);
    let is_due = |(oid, lsn): &(u32, Lsn)| targets.contains_key(oid) || lsn.0 < earlier_lsn;
    let due = state
        .tables()
        .iter()
        .filter(|(_, one)| one.unlisted_sources.iter().any(is_due));
    for name in Vec::from_iter(due.map(|(table, _)| table.clone())) {
        let entry = state.change_table(&name);
        for (oid, _) in entry.unlisted_sources.extract_if(.., |one| is_due(one)) {
            if let Some(&target) = targets.get(&oid).filter(|target| ***target != name) {
                let divergence =
                    TableDivergence::of_new_rows(format!("it was previously published as {name}"));
                found.entry(target.clone()).or_default().push(divergence);
            }
        }
        if *entry == TableState::default() {
            state.remove_table(&name);
        }
    }
}

/// Marks the tables that are listed under their own name after they had changes under another.
/// Returns whether one still needs a later inventory.
pub(crate) fn settle_renames(state: &mut ExportState) -> bool {
    let taken_lsn = Lsn(state.inventory().map_or(0, |one| one.taken.1));
    let tables = state.tables().iter();
    let renamed = tables.filter_map(|(table, one)| Some((table.clone(), one.renamed_lsn?)));
    let (settled, open): (Vec<_>, Vec<_>) = renamed.partition(|(_, lsn)| *lsn < taken_lsn);
    for (table, _) in settled {
        let entry = state.change_table(&table);
        entry.renamed_lsn = None;
        if entry.listing == TableListing::Listed {
            mark_table(
                state,
                &table,
                "some changes were published under another name",
            );
        }
    }
    !open.is_empty()
}

//! Follows the excluded columns of a table that is published through its root, by their names.
//!
//! An inventory has only the columns of the partitions, whose numbers can differ from the root's.
//! The root's own numbers are known from its first event on, and then take precedence.

use std::collections::BTreeMap;

use walbraid_schemas::Table;
use walbraid_schemas::inventory::{Inventory, Member};
use walbraid_schemas::table::facts::TableFacts;

use super::former_names::find_source;
use crate::config::ExportConfig;
use crate::state::{ExportState, RootExclusion};

/// Records the excluded columns of each root that has been renamed, or has renamed them.
pub(super) fn note_root_exclusions(
    state: &mut ExportState,
    config: &ExportConfig,
    old: &Inventory,
    new: &Inventory,
) {
    let earlier = choose_partitions(old, new);
    for (root, now) in choose_partitions(new, old) {
        let Some(was) = earlier.get(&root).filter(|_| config.includes(now.target())) else {
            continue;
        };
        let mut renamed = Vec::new();
        for exclusion in list_exclusions(state, config, was) {
            let names = trace_column(&exclusion.column, was, now);
            renamed.extend(names.into_iter().map(|name| exclusion.with_column(name)));
        }
        renamed
            .retain(|one| (&one.former_table, &one.former_column) != (now.target(), &one.column));
        renamed.sort();
        renamed.dedup();
        let entry = state.tables().get(now.target());
        if entry.map_or(&[][..], |one| &one.root_exclusions) != renamed {
            state.change_table(now.target()).root_exclusions = renamed;
        }
    }
}

/// One partition of each root. It is the last that `other` has too, if there is any.
fn choose_partitions<'i>(inventory: &'i Inventory, other: &Inventory) -> BTreeMap<u32, &'i Member> {
    let mut chosen = BTreeMap::new();
    for member in inventory
        .members
        .iter()
        .filter(|one| !one.columns.is_empty())
    {
        let Some(root) = member.root_oid else {
            continue;
        };
        let twin = other.find_member(member.oid);
        if twin.is_some_and(|one| one.root_oid == Some(root)) || !chosen.contains_key(&root) {
            chosen.insert(root, member);
        }
    }
    chosen
}

/// The columns of a partition that are excluded under their present or an earlier name.
fn list_exclusions(
    state: &ExportState,
    config: &ExportConfig,
    member: &Member,
) -> Vec<RootExclusion> {
    let table = member.target();
    let entry = state.tables().get(table);
    let mut exclusions = entry.map_or_else(Vec::new, |one| one.root_exclusions.clone());
    exclusions.retain(|one| one.oid == member.target_oid());
    for column in &member.columns {
        if !(config.events).includes_column(&table.schema, &table.name, &column.name) {
            exclusions.push(RootExclusion {
                oid: member.target_oid(),
                column: column.name.clone(),
                former_table: table.clone(),
                former_column: column.name.clone(),
            });
        }
    }
    exclusions
}

fn find_number(member: &Member, name: &str) -> Option<i16> {
    Some(member.columns.iter().find(|one| one.name == name)?.number)
}

/// The names that a column of `was` can have in `now`.
fn trace_column<'m>(name: &str, was: &Member, now: &'m Member) -> Vec<&'m str> {
    let number = find_number(was, name);
    let is_present = find_number(now, name).is_some();
    let found = now.columns.iter().filter(|one| {
        if was.oid == now.oid {
            Some(one.number) == number
        } else if is_present {
            one.name == name
        } else {
            find_number(was, &one.name).is_none()
        }
    });
    found.map(|one| one.name.as_str()).collect()
}

/// The exclusions of a root, each with a column of this definition to which it may belong.
pub(crate) fn trace_root_exclusions(
    state: &ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Vec<RootExclusion> {
    let Some(member) = find_source(state, facts.oid).filter(|one| one.oid != facts.oid) else {
        return Vec::new();
    };
    let find_position = |name: &str| table.columns.iter().position(|one| one.name == name);
    let has_all_names = (member.columns.iter()).all(|one| find_position(&one.name).is_some());
    // A gap in the numbers can be a generated column, which rows have and inventories lack.
    let has_gaps = usize::try_from(member.last_column) != Ok(member.columns.len());
    let mut traced = Vec::new();
    for exclusion in list_exclusions(state, config, member) {
        let position = find_position(&exclusion.column);
        let number = facts
            .find_column(&exclusion.column)
            .and_then(|one| one.number);
        let may_be_added = has_all_names && (!has_gaps || number > Some(member.last_column));
        for (index, column) in table.columns.iter().enumerate() {
            // Changes under a new name can precede the inventory that shows it. An added column
            // comes last, so a new name before the excluded one means that a name was used again.
            let is_new = find_number(member, &column.name).is_none();
            let may_be_renamed = position.is_none_or(|position| {
                may_be_added && index < position && facts.find_column(&column.name).is_some()
            });
            if position == Some(index) || is_new && may_be_renamed {
                traced.push(exclusion.with_column(&column.name));
            }
        }
    }
    traced
}

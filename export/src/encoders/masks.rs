//! Keeps a masked column from escaping its pattern through a new or misspelled name.

use walbraid_schemas::inventory::{Member, TableName};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, Table};

use crate::config::ExportConfig;
use crate::listing::check_former_name;
use crate::state::ExportState;
use crate::unmasked::require_masks;

/// Fails if a column is unmasked although its earlier name still has a mask. Otherwise it records
/// the table's masked columns.
pub(super) fn follow_masks(
    state: &mut ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let (events, name) = (&config.events, TableName::new(&table.schema, &table.name));
    if events.masks.columns.is_empty() {
        return check_former_name(state, config, (table, facts));
    }
    check_earlier_columns(state, config, (table, facts))?;
    check_former_name(state, config, (table, facts))?;
    check_unknown_tables(state, config, (table, facts))?;
    let mut masked = Vec::new();
    for column in &table.columns {
        if config.is_masked(&name, &column.name)
            && let Some(number) = find_number(facts, column)
        {
            masked.push((facts.oid, number, column.name.clone()));
        }
    }
    let before = state.tables().get(&name).map(|one| &one.masked_columns);
    // A table that had this name may still exist under another.
    let exists = |oid: u32| {
        state
            .inventory()
            .is_none_or(|one| oid > one.last_oid || one.find_member(oid).is_some())
    };
    let has_masks = !masked.is_empty();
    let others = before
        .into_iter()
        .flatten()
        .filter(|(oid, ..)| *oid != facts.oid && exists(*oid));
    masked.extend(others.cloned());
    if has_masks && before != Some(&masked) {
        state.change_table(&name).masked_columns = masked;
    }
    Ok(())
}

/// Fails if a column had a mask, and would have one under its earlier names, but has none now.
fn check_earlier_columns(
    state: &ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let name = TableName::new(&table.schema, &table.name);
    let mut earlier = Vec::new();
    for (former_table, entry) in state.tables() {
        let columns = entry.masked_columns.iter();
        let own = columns.filter(|(oid, _, column)| {
            (*oid == facts.oid || !facts.is_known && *former_table == name)
                && config.is_masked(former_table, column)
        });
        earlier.extend(own.map(|(_, number, column)| (*number, former_table, column)));
    }
    let explain_need = |column: &Column| {
        // The catalog has no number for a column that has since been renamed again, or dropped.
        let number = find_number(facts, column);
        let is_absent = |former: &str| table.columns.iter().all(|one| one.name != former);
        let mut candidates = earlier.iter();
        let (_, former_table, former) = candidates
            .find(|(own, _, former)| number.map_or(is_absent(former), |number| number == *own))?;
        Some(format!(
            "It had one as column \"{former}\" of table {former_table}."
        ))
    };
    let hint = "Add a mask for the new name, or remove the one for the earlier name.";
    require_masks(config, (table, facts), explain_need, hint)
}

fn find_number(facts: &TableFacts, column: &Column) -> Option<i16> {
    facts.find_column(&column.name)?.number
}

/// Fails if a mask names a table that the stream has never had, and this table has an unmasked
/// column that the mask could mean.
fn check_unknown_tables(
    state: &ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let members = state.inventory().into_iter().flat_map(|one| &one.members);
    let known = members.map(Member::target).chain(state.tables().keys());
    let hint = "Write it as schema.table.column, or remove it. If its table may be absent, end the \
                pattern with *.";
    for pattern in config.events.masks.columns.iter().map(|mask| &mask.columns) {
        let is_named = |one: &TableName| pattern.matches_table(&one.schema, &one.name);
        let explain_need = |column: &Column| {
            let is_meant = pattern.resembles_column(&table.name, &column.name);
            (is_meant && !known.clone().any(is_named)).then(|| {
                format!(
                    "The mask '{pattern}' names no published table, and could mean this column."
                )
            })
        };
        require_masks(config, (table, facts), explain_need, hint)?;
    }
    Ok(())
}

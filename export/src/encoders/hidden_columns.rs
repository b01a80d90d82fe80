//! Keeps a masked or excluded column from escaping its pattern through a new or misspelled name.

use walbraid_schemas::inventory::{Member, TableName};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, Table};

use crate::config::ExportConfig;
use crate::exposure::{find_number, require_exclusion, require_masks};
use crate::listing::{
    check_former_name, check_origins, follow_inherited_columns, trace_root_exclusions,
};
use crate::state::ExportState;

/// The checks of an encoder, for a definition that gets none because the producer has withheld
/// something. The cause can be a rename about which a person must decide.
pub(crate) fn check_withheld(
    state: &mut ExportState,
    config: &ExportConfig,
    table: &Table,
    facts: &TableFacts,
) -> Result<(), Stop> {
    config.check_patterns((table, facts))?;
    follow_hidden_columns(state, config, (table, facts))?;
    // The names of a table that has gone may be guesses.
    if facts.is_known {
        config.check_aliases(table, facts)?;
    }
    Ok(())
}

/// Fails if a column is exported in clear although its earlier name is still masked or excluded.
/// Otherwise it records the table's masked and excluded columns.
pub(crate) fn follow_hidden_columns(
    state: &mut ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let (events, name) = (&config.events, TableName::new(&table.schema, &table.name));
    follow_inherited_columns(state, config, (table, facts))?;
    follow_exclusions(state, config, (table, facts))?;
    if events.masks.columns.is_empty() {
        check_former_name(state, config, (table, facts))?;
        return check_origins(state, config, table, facts);
    }
    check_earlier_columns(state, config, (table, facts))?;
    check_former_name(state, config, (table, facts))?;
    check_unknown_tables(state, config, (table, facts))?;
    check_origins(state, config, table, facts)?;
    let mut masked = Vec::new();
    for column in &table.columns {
        if config.is_masked(&name, &column.name)
            && let Some(number) = find_number(facts, &column.name)
        {
            masked.push((facts.oid, number, column.name.clone()));
        }
    }
    let before = state.tables().get(&name).map(|one| &one.masked_columns);
    let has_masks = !masked.is_empty();
    // A producer that is behind finds no number, or another one, for a column that is renamed in
    // later rows.
    let numbers = Vec::from_iter(
        table
            .columns
            .iter()
            .map(|one| find_number(facts, &one.name)),
    );
    let may_be_renamed = |number: i16, former: &str| {
        let has_name = table.columns.iter().any(|one| one.name == former);
        !numbers.contains(&Some(number)) && (has_name || numbers.contains(&None))
    };
    let others = before
        .into_iter()
        .flatten()
        .filter(|(oid, number, former)| {
            if *oid == facts.oid {
                may_be_renamed(*number, former)
            } else {
                may_exist(state, *oid)
            }
        });
    masked.extend(others.cloned());
    if has_masks && before != Some(&masked) {
        state.change_table(&name).masked_columns = masked;
    }
    Ok(())
}

/// A table that has lost its name may still exist under another.
fn may_exist(state: &ExportState, oid: u32) -> bool {
    (state.inventory()).is_none_or(|one| oid > one.last_oid || one.find_member(oid).is_some())
}

/// Fails if values have a column that is still excluded under its earlier names. Otherwise it
/// records the table's excluded columns.
fn follow_exclusions(
    state: &mut ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let (events, name) = (&config.events, TableName::new(&table.schema, &table.name));
    if events.exclude_columns.is_empty() && events.include_columns.is_empty() {
        return Ok(());
    }
    let member = state.inventory().and_then(|one| one.find_member(facts.oid));
    let listed = || member.into_iter().flat_map(|one| &one.columns);
    // The catalog has no number for a column that has since been renamed, or dropped.
    let numbers = Vec::from_iter(table.columns.iter().map(|column| {
        let find_listed = || Some(listed().find(|one| one.name == column.name)?.number);
        find_number(facts, &column.name).or_else(find_listed)
    }));
    let recorded = state
        .tables()
        .values()
        .flat_map(|one| &one.excluded_columns);
    let recorded = recorded.filter(|(oid, ..)| *oid == facts.oid);
    // Changes under a new name can precede the inventory that shows it.
    let earlier = recorded
        .clone()
        .map(|(_, number, table, column)| (*number, table, column))
        .chain(listed().filter_map(|one| Some((one.number, member?.target(), &one.name))));
    let detail = "The column had that name before.";
    let hint = "Add a pattern for the new name, or remove the one for the earlier name.";
    for (number, former_table, former) in earlier {
        // If no column has its number or name, it may be any column without a number.
        let is_lost =
            !numbers.contains(&Some(number)) && table.columns.iter().all(|one| one.name != *former);
        for (column, own) in table.columns.iter().zip(&numbers) {
            if own.map_or(is_lost, |own| own == number) {
                require_exclusion(
                    config,
                    (table, column),
                    (former_table, former),
                    detail,
                    hint,
                )?;
            }
        }
    }
    for traced in trace_root_exclusions(state, config, (table, facts)) {
        let former = (&traced.former_table, traced.former_column.as_str());
        let has_number = recorded
            .clone()
            .any(|(_, _, table, column)| (table, column.as_str()) == former);
        let column = table.columns.iter().find(|one| one.name == traced.column);
        if let Some(column) = column.filter(|_| !has_number) {
            require_exclusion(
                config,
                (table, column),
                former,
                "The column may have had that name before.",
                hint,
            )?;
        }
    }
    let before = state.tables().get(&name);
    let before = before.map_or(&[][..], |one| &one.excluded_columns);
    let mut excluded = before.to_vec();
    excluded.retain(|(oid, number, ..)| match *oid == facts.oid {
        true => !numbers.contains(&Some(*number)),
        false => may_exist(state, *oid),
    });
    for (column, number) in table.columns.iter().zip(numbers) {
        if let Some(number) = number
            && !events.includes_column(&table.schema, &table.name, &column.name)
        {
            excluded.push((facts.oid, number, name.clone(), column.name.clone()));
        }
    }
    if excluded != before {
        state.change_table(&name).excluded_columns = excluded;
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
        let number = find_number(facts, &column.name);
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

//! Finds an export's masked and excluded columns again on another server.
//!
//! A baseline from before the start gives most of them their new numbers. It has none for the
//! columns of a partitioned table, or for generated ones. Those, and all columns of a later
//! baseline, are traced by name until the table's events show their numbers.

use std::collections::BTreeMap;

use walbraid_schemas::inventory::{Member, TableName};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, Table};

use super::former_names::find_source;
use super::rebase::{ServerTables, find_column};
use crate::config::ExportConfig;
use crate::exposure::{find_number, is_hidden, require_exclusion, require_masks};
use crate::state::{ExportState, InheritedColumn};

const HINT: &str = "Add a pattern for the new name, or remove the one for the earlier name.";

/// Stands for a partitioned table without partitions, of which an inventory has only the name.
const UNKNOWN_OID: u32 = 0;

/// Records the hidden columns of `former` in the state for the new server.
pub(super) fn inherit_hidden_columns(
    state: &mut ExportState,
    config: &ExportConfig,
    former: &ExportState,
    tables: &ServerTables<'_>,
) {
    for (table, mut column) in list_hidden_columns(former, config, tables) {
        let namesake = tables.new.get(&table).copied();
        let is_lost = namesake.is_none() && tables.old.contains_key(&table);
        for &added in &tables.added {
            if is_lost || tables.is_late && find_column(added, &column.name).is_some() {
                place_column(state, column.clone(), added, true);
            }
        }
        if let Some(now) = namesake {
            place_column(state, column, now, tables.is_late);
        } else if state
            .inventory()
            .is_some_and(|one| one.bare_roots.contains(&table))
        {
            column.oid = UNKNOWN_OID;
            column.last_column = column.last_column.or(Some(i16::MAX));
            state.change_table(&table).inherited_columns.push(column);
        }
    }
}

/// The hidden columns on the old server, each with the last name of its table.
fn list_hidden_columns(
    former: &ExportState,
    config: &ExportConfig,
    tables: &ServerTables<'_>,
) -> Vec<(TableName, InheritedColumn)> {
    let mut found = BTreeMap::new();
    let mut add = |table: &TableName, column: InheritedColumn| {
        let table = find_source(former, column.oid).map_or(table, Member::target);
        let names = [column.name.clone(), column.former_column.clone()];
        let key = (table.clone(), column.former_table.clone(), names);
        found.entry(key).or_insert(column);
    };
    for (table, entry) in former.tables() {
        for column in &entry.inherited_columns {
            add(table, column.clone());
        }
        for (oid, number, name) in &entry.masked_columns {
            add(
                table,
                describe_column(former, *oid, Some(*number), table, name),
            );
        }
        for (oid, number, owner, name) in &entry.excluded_columns {
            add(
                table,
                describe_column(former, *oid, Some(*number), owner, name),
            );
        }
        for one in &entry.root_exclusions {
            let mut column = describe_column(former, one.oid, None, &one.former_table, &one.column);
            column.former_column.clone_from(&one.former_column);
            add(table, column);
        }
    }
    // A table without events has recorded nothing.
    for (&table, member) in tables.old.iter().filter(|one| config.includes(one.0)) {
        for name in member.columns.iter().map(|one| &one.name) {
            if is_hidden(config, table, name) {
                add(
                    table,
                    describe_column(former, member.target_oid(), None, table, name),
                );
            }
        }
    }
    found.into_iter().map(|(key, one)| (key.0, one)).collect()
}

/// The old server's column that was hidden as `name` of `table`.
fn describe_column(
    former: &ExportState,
    oid: u32,
    number: Option<i16>,
    table: &TableName,
    name: &str,
) -> InheritedColumn {
    let mut column = InheritedColumn {
        oid,
        name: name.to_owned(),
        former_table: table.clone(),
        former_column: name.to_owned(),
        last_column: number,
        ..InheritedColumn::default()
    };
    let Some(member) = find_source(former, oid) else {
        return column;
    };
    let numbered = member.columns.iter().find(|one| Some(one.number) == number);
    let entry = former.tables().get(member.target());
    let is_renamed = find_column(member, name).is_none()
        && entry.is_none_or(|one| !one.dropped_columns.contains(name));
    // A partition can number its columns differently from its root.
    if let Some(own) = numbered.filter(|_| member.oid == oid || is_renamed) {
        column.name.clone_from(&own.name);
    }
    column.is_ordered = numbered.is_some_and(|one| one.name == column.name);
    column.known_names = member.columns.iter().map(|one| one.name.clone()).collect();
    column
}

/// Records that the column is in `now`, whose names may have changed if `is_uncertain`.
fn place_column(
    state: &mut ExportState,
    mut column: InheritedColumn,
    now: &Member,
    is_uncertain: bool,
) {
    let names = Vec::from_iter(now.columns.iter().map(|one| one.name.clone()));
    if column.known_names.is_empty() {
        column.known_names.clone_from(&names);
    }
    let is_alike = names.iter().all(|one| column.known_names.contains(one));
    let own = find_column(now, &column.name).filter(|_| now.root.is_none());
    if let Some(own) = own {
        // Each record takes effect only while a pattern of its kind matches the former name.
        let table = &column.former_table;
        let name = &column.former_column;
        let masked = (now.oid, own.number, name.clone());
        state.change_table(table).masked_columns.push(masked);
        let excluded = (now.oid, own.number, table.clone(), name.clone());
        let entry = state.change_table(now.target());
        entry.excluded_columns.push(excluded);
    }
    if own.is_none() || is_uncertain {
        column.oid = now.target_oid();
        column.last_column = is_alike.then_some(now.last_column);
        column.is_ordered &= is_uncertain || names == column.known_names;
        let entry = state.change_table(now.target());
        entry.inherited_columns.push(column);
    }
}

/// Fails if a column in clear may be one that was hidden on the old server. Otherwise it forgets
/// the columns whose numbers the caller is about to record.
pub(crate) fn follow_inherited_columns(
    state: &mut ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    identify_bare_root(state, table, facts.oid);
    let mut owners = Vec::new();
    for (owner, entry) in state.tables() {
        let columns = entry.inherited_columns.iter();
        for hidden in columns.filter(|one| one.oid == facts.oid) {
            check_column(config, (table, facts), hidden)?;
            owners.push(owner.clone());
        }
    }
    // The facts can be from after a later migration.
    let numbers = Vec::from_iter(
        table
            .columns
            .iter()
            .map(|one| find_number(facts, &one.name)),
    );
    if numbers.contains(&None) || !numbers.is_sorted() {
        return Ok(());
    }
    let count = i16::try_from(numbers.len()).ok();
    for owner in owners {
        state.change_table(&owner).inherited_columns.retain(|one| {
            let is_numbered = find_number(facts, &one.name) <= one.last_column.max(count);
            one.oid != facts.oid || !is_numbered
        });
    }
    Ok(())
}

/// Gives the table's OID to the columns that it inherited while it had no partition.
fn identify_bare_root(state: &mut ExportState, table: &Table, oid: u32) {
    let name = TableName::new(&table.schema, &table.name);
    let entry = state.tables().get(&name);
    if entry.is_some_and(|one| {
        one.inherited_columns
            .iter()
            .any(|one| one.oid == UNKNOWN_OID)
    }) {
        for column in &mut state.change_table(&name).inherited_columns {
            if column.oid == UNKNOWN_OID {
                column.oid = oid;
            }
        }
    }
}

fn check_column(
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
    hidden: &InheritedColumn,
) -> Result<(), Stop> {
    let former = (&hidden.former_table, hidden.former_column.as_str());
    let detail = format!(
        "It may have been column \"{}\" of table {} before the cutover.",
        former.1, former.0
    );
    let is_suspect = |column: &Column| may_be_hidden((table, facts), &column.name, hidden);
    for column in &table.columns {
        if is_suspect(column) {
            require_exclusion(config, (table, column), former, &detail, HINT)?;
        }
    }
    let is_masked = config.is_masked(former.0, former.1);
    let explain_need = |column: &Column| (is_masked && is_suspect(column)).then(|| detail.clone());
    require_masks(config, (table, facts), explain_need, HINT)
}

fn may_be_hidden(
    (table, facts): (&Table, &TableFacts),
    name: &str,
    hidden: &InheritedColumn,
) -> bool {
    if name == hidden.name {
        return true;
    }
    let find_now = |name: &str| table.columns.iter().position(|one| one.name == name);
    let find_before = |name: &str| hidden.known_names.iter().position(|one| one == name);
    let before = find_before(&hidden.name);
    let now = find_now(&hidden.name);
    if find_before(name).is_some() {
        // The two may have exchanged their names.
        return hidden.is_ordered && find_now(name) == before && find_before(name) == now;
    }
    match (before, now) {
        // An added column comes last, and may have taken the name of a renamed one.
        (_, Some(_)) => {
            let number = find_number(facts, &hidden.name);
            find_now(name) < now && (number.is_none() || number > hidden.last_column)
        }
        (Some(_), None) => true,
        // It was generated, or has been dropped. A column that was added since is another.
        (None, None) => {
            hidden.last_column.is_none() || find_number(facts, name) <= hidden.last_column
        }
    }
}

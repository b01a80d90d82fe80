//! Chooses the columns of a table's key.
//!
//! The replica identity's flags describe the table at the time of the change, and the catalog can
//! describe a later time. So the flags decide wherever they mark the key.

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Identity, Stop, Table};

use crate::{EventSettings, refusal};

/// The indexes of the key's columns, in the key's order. A table without a key has none.
pub(crate) fn choose_key(
    table: &Table,
    facts: &TableFacts,
    settings: &EventSettings,
) -> Result<Vec<usize>, Stop> {
    let columns = || table.columns.iter().enumerate();
    let mut key = Vec::new();
    for pattern in &settings.key_columns {
        for (index, column) in columns() {
            if pattern.matches_column(&table.schema, &table.name, &column.name)
                && !key.contains(&index)
            {
                key.push(index);
            }
        }
    }
    if !key.is_empty() {
        return Ok(key);
    }
    if !facts.is_known && table.identity != Identity::Default {
        return Err(refusal::refuse_unknown_key(table));
    }
    let has_primary_key = !facts.primary_key.is_empty();
    let catalog_key = if has_primary_key {
        &facts.primary_key
    } else {
        &facts.unique_key
    };
    let do_flags_mark_key = match table.identity {
        Identity::Default => true,
        Identity::Index => !has_primary_key,
        Identity::Full | Identity::Nothing => false,
    };
    key.extend(
        columns()
            .filter(|(_, column)| column.key)
            .map(|(index, _)| index),
    );
    if do_flags_mark_key && !key.is_empty() {
        let find_place = |index: &usize| {
            catalog_key
                .iter()
                .position(|name| *name == table.columns[*index].name)
        };
        if key.iter().all(|index| find_place(index).is_some()) {
            key.sort_by_key(find_place);
        }
        return Ok(key);
    }
    let find_column = |name: &String| {
        let index = table.columns.iter().position(|column| column.name == *name);
        index.ok_or_else(|| refusal::refuse_missing_key_column(table, name))
    };
    match catalog_key.iter().map(find_column).collect() {
        // The flags show that the published columns had no primary key at that time.
        Err(_) if table.identity == Identity::Default => Ok(Vec::new()),
        result => result,
    }
}

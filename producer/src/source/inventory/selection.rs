//! The rows and columns that are published under each table name, for a copy.
//!
//! `pg_publication_tables` cannot be used: it ignores the snapshot and locks every table.

use std::collections::HashMap;
use std::iter::successors;

use walbraid_schemas::inventory::TableName;
use walbraid_wire::{Error, Sql};

use super::catalog::{
    CatalogPublication, CatalogSnapshot, CatalogTable, GENERATED_COLUMNS, PublicationListing,
};
use super::membership;
use crate::config::Publisher;

/// What the publications select from one table.
pub(crate) struct TableSelection {
    pub oid: u32,
    /// The publications whose row filters are combined with OR. Empty if all rows are published.
    pub(crate) filtered_by: Vec<u32>,
    /// The attribute numbers of the column list.
    pub columns: Option<Vec<i16>>,
    /// Whether stored generated columns are published without a column list.
    pub(crate) has_generated: bool,
}

/// Reads the selections in the session's open transaction.
pub(crate) async fn selections(
    sql: &Sql,
    settings: &Publisher,
) -> Result<HashMap<TableName, TableSelection>, Error> {
    let catalog = CatalogSnapshot::read_in_transaction(sql, settings).await?;
    let named = |table: &CatalogTable| Some((table.name.clone(), selection(&catalog, table)?));
    Ok(catalog.tables.values().filter_map(named).collect())
}

/// Whether changes are published under this table's name.
pub(super) fn is_target(catalog: &CatalogSnapshot, table: &CatalogTable) -> bool {
    selection(catalog, table).is_some()
}

fn selection(catalog: &CatalogSnapshot, table: &CatalogTable) -> Option<TableSelection> {
    let lineage: Vec<&CatalogTable> =
        successors(Some(table), |child| catalog.tables.get(&child.parent?)).collect();
    let mut publications = membership::under_own_name(catalog, &lineage);
    publications.retain(|one| {
        if table.is_leaf {
            table.is_logged
        } else {
            one.via_root
        }
    });
    let filtered = |one: &&CatalogPublication| {
        listing(one, table)?
            .filter
            .as_ref()
            .map(|_| one.summary.oid)
    };
    let filtered_by: Option<Vec<u32>> = publications.iter().map(filtered).collect();
    let columns = publications
        .iter()
        .find_map(|one| listing(one, table)?.columns.as_deref());
    let numbers = |list: &str| {
        let words = list.split(|letter: char| !letter.is_ascii_digit());
        words.filter_map(|word| word.parse().ok()).collect()
    };
    (!publications.is_empty()).then(|| TableSelection {
        oid: table.oid,
        filtered_by: filtered_by.unwrap_or_default(),
        columns: columns.map(numbers),
        has_generated: publications
            .iter()
            .any(|one| one.operations & GENERATED_COLUMNS != 0),
    })
}

/// Publishing a table's schema overrides the table's own row filter.
fn listing<'a>(
    publication: &'a CatalogPublication,
    table: &CatalogTable,
) -> Option<&'a PublicationListing> {
    publication
        .schemas
        .get(&table.schema)
        .or(publication.tables.get(&table.oid))
}

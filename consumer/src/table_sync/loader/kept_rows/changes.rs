//! Reads the parked changes that a copy's snapshot holds, as rows that left and rows that came.
//!
//! The changes can have earlier definitions of the table, so their values are read by column name.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use walbraid_apply::unpack_parked;
use walbraid_reader::error::Failure;
use walbraid_schemas::row::{Reader, Value};
use walbraid_schemas::table::Identity;
use walbraid_schemas::{Change, Lsn, Table, text};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::parked::{self, ParkedRow};

use crate::table_sync::loader::parked::{damaged, read_table};
use crate::table_sync::loader::replay::{USE_ANY_PLAN, USE_INDEXES};

/// One version of a row. An UPDATE removes one version and adds another.
pub(super) struct RowVersion<'a> {
    /// Twice the number of its change, plus one if the change adds it.
    pub(super) place: i64,
    /// The values that were published, as text.
    pub(super) values: HashMap<&'a str, Option<String>>,
}

/// The changes below the snapshot, from the last TRUNCATE on.
#[derive(Default)]
pub(super) struct CopiedChanges {
    table_id: i32,
    snapshot: Lsn,
    definitions: HashMap<i64, Table>,
    /// The definitions that an UPDATE or a DELETE has.
    with_old_rows: HashSet<i64>,
    /// The number of the last TRUNCATE, or 0.
    last_truncate: i64,
}

/// The last row of `walbraid.parked` and the last change that were read.
#[derive(Default)]
pub(super) struct ChangeCursor {
    commit_lsn: Lsn,
    position: i64,
    number: i64,
}

impl CopiedChanges {
    pub(super) async fn survey(
        session: &Session,
        table_id: i32,
        snapshot: Lsn,
    ) -> Result<Self, Failure> {
        let mut changes = Self {
            table_id,
            snapshot,
            ..Self::default()
        };
        let mut cursor = ChangeCursor::default();
        while let Some(page) = changes.read_page(session, &mut cursor).await? {
            for row in page {
                if let Entry::Vacant(new) = changes.definitions.entry(row.definition) {
                    new.insert(read_table(session, table_id, row.definition).await?);
                }
                let definition = row.definition;
                for change in unpack_changes(row)? {
                    cursor.number += 1;
                    match change {
                        Change::Truncate { .. } => changes.last_truncate = cursor.number,
                        Change::Insert { .. } | Change::Message { .. } => {}
                        _ => drop(changes.with_old_rows.insert(definition)),
                    }
                }
            }
        }
        Ok(changes)
    }

    pub(super) fn has_truncate(&self) -> bool {
        self.last_truncate > 0
    }

    pub(super) fn has_old_rows(&self) -> bool {
        !self.with_old_rows.is_empty()
    }

    /// The definition with the most columns; `None` if there is no change.
    pub(super) fn find_definition(&self) -> Option<&Table> {
        let tables = self.definitions.values();
        tables.max_by_key(|one| (one.columns.len(), one.identity != Identity::Full))
    }

    /// Whether every definition has this column.
    pub(super) fn has_column(&self, name: &str) -> bool {
        let mut tables = self.definitions.values();
        tables.all(|table| table.columns.iter().any(|one| one.name == name))
    }

    /// Those of `columns` that every version has. An old version has only the identity.
    pub(super) fn list_traceable(&self, columns: &[String]) -> Vec<String> {
        let mut traceable = columns.to_vec();
        for (definition, table) in &self.definitions {
            let is_whole = !self.with_old_rows.contains(definition);
            let sent = table.columns.iter().filter(|one| one.key || is_whole);
            traceable.retain(|name| sent.clone().any(|column| column.name == *name));
        }
        traceable
    }

    /// The next versions in commit order; `None` at the end.
    pub(super) async fn read_versions(
        &self,
        session: &Session,
        cursor: &mut ChangeCursor,
    ) -> Result<Option<Vec<RowVersion<'_>>>, Failure> {
        let Some(page) = self.read_page(session, cursor).await? else {
            return Ok(None);
        };
        let mut versions = Vec::new();
        for row in page {
            let table = self.definitions.get(&row.definition).ok_or_else(damaged)?;
            for change in unpack_changes(row)? {
                cursor.number += 1;
                let place = 2 * cursor.number;
                match &change {
                    _ if cursor.number < self.last_truncate => {}
                    Change::Insert { new, .. } => {
                        versions.push(decode_version(table, place + 1, &[new])?);
                    }
                    Change::Update { old, new, .. } => {
                        let old = old.as_ref().map_or(new, |old| &old.row);
                        versions.push(decode_version(table, place, &[old])?);
                        versions.push(decode_version(table, place + 1, &[old, new])?);
                    }
                    Change::Delete { old, .. } => {
                        versions.push(decode_version(table, place, &[&old.row])?);
                    }
                    Change::Truncate { .. } | Change::Message { .. } => {}
                }
            }
        }
        Ok(Some(versions))
    }

    async fn read_page(
        &self,
        session: &Session,
        cursor: &mut ChangeCursor,
    ) -> Result<Option<Vec<ParkedRow>>, Failure> {
        session.batch_execute(USE_INDEXES).await?;
        let after = (cursor.commit_lsn, cursor.position);
        let page = parked::read_page(session, self.table_id, after, self.snapshot).await?;
        session.batch_execute(USE_ANY_PLAN).await?;
        let Some(last) = page.last() else {
            return Ok(None);
        };
        cursor.commit_lsn = last.commit_lsn;
        cursor.position = last.position;
        Ok(Some(page))
    }
}

fn unpack_changes(row: ParkedRow) -> Result<Vec<Change>, Failure> {
    Ok(unpack_parked(row.changes.into())
        .ok_or_else(damaged)?
        .changes)
}

/// A value of a later row replaces that of an earlier one.
fn decode_version<'a>(
    table: &'a Table,
    place: i64,
    rows: &[&[u8]],
) -> Result<RowVersion<'a>, Failure> {
    let mut values = HashMap::new();
    for row in rows {
        for (column, value) in table.columns.iter().zip(Reader::new(table, row)) {
            let value = value.map_err(|_| damaged())?;
            if !matches!(value, Value::Unchanged | Value::NotSent) {
                let mut printed = String::new();
                let has_text = text::write(value, &mut printed);
                values.insert(column.name.as_str(), has_text.then_some(printed));
            }
        }
    }
    Ok(RowVersion { place, values })
}

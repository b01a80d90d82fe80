//! Keeps the subscriber's sequences ahead of its rows, for `sequences.mode = "replicate"`.
//!
//! Values come from three sources: the rows in the topic ([`rows`]), the producer's polls
//! ([`polls`]), and the rows of a table that was filled in another way ([`raise_past_rows`]).
//!
//! Invariants:
//!
//! 1. A sequence is raised before the row that needs it is written. `setval` is not transactional,
//!    so this can happen on any session, and its WAL precedes the row's commit.
//! 2. A sequence only moves forward, unless it cycles or the publisher's has begun another pass
//!    through its range. TRUNCATE is therefore applied without RESTART IDENTITY, which would undo
//!    what was raised for the rows that follow it.
//! 3. A migration that replaces or redefines a sequence raises it again before it commits.

pub mod catalog;
pub mod definition;
mod fragments;
pub mod next_value;
mod partitions;
pub mod polls;
pub(crate) mod range;
pub mod rows;
mod update;

use std::collections::BTreeSet;

use tokio_postgres::{Client, Statement};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;

use self::catalog::FedColumn;
use self::update::{SequenceUpdate, UPDATE};
use crate::database::catalog::Session;

/// Raises the sequences that feed `tables` past the rows that `client` sees. Tables that do not
/// exist are ignored. A column without an index is scanned.
///
/// It can run in a transaction, which then keeps other sessions from raising these sequences until
/// it ends. The session must have `pg_catalog` first in its `search_path`.
pub async fn raise_past_rows(client: &Client, tables: &[TableName]) -> Result<(), Failure> {
    let columns = catalog::fed_columns(client, tables).await?;
    if columns.is_empty() {
        return Ok(());
    }
    raise_columns(client, &client.prepare(UPDATE).await?, &columns).await
}

/// Like [`raise_past_rows`], for a session that handles one table after the other, and keeps its
/// statements prepared. No transaction may be open. After an error the session must be discarded.
pub async fn raise_past_copy(session: &Session, table: &TableName) -> Result<(), Failure> {
    let lookup = catalog::look_up_fed_columns(session, std::slice::from_ref(table));
    let columns = session.run_lookups(lookup).await?.pop().unwrap_or_default();
    raise_columns(session, &session.statement(UPDATE).await?, &columns).await
}

/// `statement` is the prepared [`UPDATE`].
async fn raise_columns(
    client: &Client,
    statement: &Statement,
    columns: &[FedColumn],
) -> Result<(), Failure> {
    for column in columns {
        for value in last_values(client, column).await? {
            if let Some(update) = SequenceUpdate::past_row(column, value) {
                update.run(client, statement, None).await?;
            }
        }
    }
    Ok(())
}

/// Like [`raise_past_rows`], at the end of a transaction with schema changes. It adds the tables
/// whose sequences that transaction has changed to those that it has `written`.
pub async fn raise_after_migration(
    client: &Client,
    mut written: BTreeSet<TableName>,
) -> Result<(), Failure> {
    written.extend(catalog::migrated_tables(client).await?);
    if written.is_empty() {
        return Ok(());
    }
    raise_past_rows(client, &Vec::from_iter(written)).await
}

/// The column's farthest value, after the values that can fulfill its precondition.
async fn last_values(client: &Client, column: &FedColumn) -> Result<Vec<i64>, Failure> {
    let mut values: Vec<i64> = Vec::new();
    for limit in column.range.part_limits().rev() {
        let is_known = |value: &i64| !column.sequence.definition.is_later(*value, limit);
        if !values.first().is_some_and(is_known) {
            let Some(value) = last_value(client, column, limit).await? else {
                break;
            };
            values.insert(0, value);
        }
    }
    Ok(values)
}

/// The column's farthest value within its sequence's range, up to `limit`.
async fn last_value(
    client: &Client,
    column: &FedColumn,
    limit: i64,
) -> Result<Option<i64>, Failure> {
    let (last, low, high) = if column.sequence.definition.is_ascending() {
        ("max", column.sequence.definition.min, limit)
    } else {
        ("min", limit, column.sequence.definition.max)
    };
    let name = quote::identifier(&column.name);
    let table = quote::qualified(&column.table.schema, &column.table.name);
    let query =
        format!("SELECT {last}({name})::int8 FROM {table} WHERE {name} BETWEEN {low} AND {high}");
    let rows = client.query_typed(&query, &[]).await?;
    Ok(rows.first().map_or(Ok(None), |row| row.try_get(0))?)
}

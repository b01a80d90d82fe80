//! Marks the tables that a `--copy` command has left empty.
//!
//! A shell pipeline hides the failure of `pg_dump`, so the exit code proves little. Only the tables
//! that are empty on the subscriber are read in the slot's snapshot, up to their first row.

use std::collections::HashMap;

use tokio_postgres::error::SqlState;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::database::extensions::omit_scheduler_tables;
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::store::marks;

use crate::config::Config;
use crate::servers::published::locate_table;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::table_sync::copied::count_rows;
use crate::servers::table_sync::copy_targets::{self, count, list};

const REASON: &str = "the --copy command left it empty, but the publisher had rows";

/// PostgreSQL 14 has no column `rowfilter`.
const ROW_FILTERS: &str = "
SELECT schemaname::text, tablename::text, string_agg('(' || filter || ')', ' OR ')
FROM pg_publication_tables t, LATERAL (SELECT to_jsonb(t) ->> 'rowfilter') f (filter)
WHERE pubname::text = ANY ($1) GROUP BY 1, 2 HAVING bool_and(filter IS NOT NULL)";

/// Marks those of the published `tables` that have rows only in `snapshot`. It warns of the tables
/// that it cannot read.
pub(super) async fn mark_empty_tables(
    config: &Config,
    subscriber: &Session,
    tables: &[TableName],
    snapshot: &str,
) -> Result<(), Stop> {
    let (mut empty, mut unread) = (Vec::new(), Vec::new());
    // A policy must not make a table look empty.
    subscriber.run("SET row_security = off").await?;
    let missing = [SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME];
    let tables = omit_scheduler_tables(subscriber, tables.to_vec())
        .await
        .or_stop("subscriber")?;
    for table in copy_targets::select(config, tables.into_iter()) {
        let name = quote::qualified(&table.schema, &table.name);
        match count_rows(subscriber, &name, "true", 1).await {
            Ok(0) => empty.push(table),
            Ok(_) => {}
            Err(error) if error.code().is_some_and(|code| missing.contains(code)) => {
                empty.push(table);
            }
            Err(error) => unread.push((table, session::stop("subscriber", &error.into()))),
        }
    }
    let found = find_filled(config, &empty, snapshot, &mut unread).await;
    let filled = found.unwrap_or_else(|stop| {
        unread.extend(empty.iter().map(|table| (table.clone(), stop.clone())));
        Vec::new()
    });
    if let Some((_, stop)) = unread.first() {
        let names = Vec::from_iter(unread.iter().map(|(table, _)| table));
        tracing::warn!(
            event = "rows_not_counted",
            hint = "Run `walbraid verify` once the stream is running.",
            "could not check that the --copy command filled {}: {}",
            list(&names),
            stop.message
        );
    }
    let mark =
        |table: &TableName| Mark::with_cause(table.clone(), MarkCause::UnfinishedCopy, REASON);
    let new_marks = Vec::from_iter(filled.iter().map(mark));
    let Some(first) = new_marks.first() else {
        return Ok(());
    };
    marks::insert_all(subscriber, &config.stream, &new_marks).await?;
    let misplaced = match config.schema_map().is_empty() {
        true => "",
        false => ". Check whether it wrote the rows under the publisher's schema names",
    };
    tracing::warn!(
        event = "table_out_of_sync",
        hint = first.hint(),
        "marked {} out of sync, which the --copy command left empty: {}{misplaced}",
        count(filled.len()),
        list(&filled)
    );
    Ok(())
}

/// The tables that have a published row in `snapshot`. Adds those that cannot be read to `unread`.
async fn find_filled(
    config: &Config,
    tables: &[TableName],
    snapshot: &str,
    unread: &mut Vec<(TableName, Stop)>,
) -> Result<Vec<TableName>, Stop> {
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    let publisher = session::publisher(config, "walbraid setup").await?;
    let server = publisher.slot_server().await?;
    // The view ignores the snapshot.
    let publications = &config.producer.publisher.publications;
    let rows = server.fetch_listing(ROW_FILTERS, &[publications]).await?;
    let begin = format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {};
         SET row_security = off; SAVEPOINT probe",
        quote::literal(snapshot)
    );
    server.run(&begin).await?;
    let mut filters: HashMap<TableName, &str> = HashMap::new();
    for row in &rows {
        let (schema, name): (String, String) = (row.get(0), row.get(1));
        filters.insert(TableName::new(schema, name), row.get(2));
    }
    let mut filled = Vec::new();
    for table in tables {
        let source = locate_table(config, table).into_publisher_names();
        let name = quote::qualified(&source.schema, &source.name);
        let filter = filters.get(&source).copied().unwrap_or("true");
        let counted = count_rows(server, &name, filter, 1).await;
        // This releases the table's lock, and ends an error.
        server.run("ROLLBACK TO probe").await?;
        match counted.or_stop(server.server()) {
            Ok(0) => {}
            Ok(_) => filled.push(table.clone()),
            Err(stop) => unread.push((table.clone(), stop)),
        }
    }
    Ok(filled)
}

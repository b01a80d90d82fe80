//! Deletes the rows of tables that are gone, in all tables of the schema that name one.
//!
//! A replicated DROP deletes a table's copy and marks itself. This covers the tables that were
//! dropped by hand, and the rows that hold only an OID, which PostgreSQL may assign again.
//!
//! Invariant: a copy or a mark stays while the table is published, or the subscriber has it.
//! A mark also stays until the stored inventory is as recent as the mark.

use std::collections::HashSet;
use std::sync::Arc;

use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use crate::database::encoding::{escaped, legible, unescaped};
use crate::store::inventories::Baseline;

const DELETE_BY_OID: &str = "
WITH labels AS (
    DELETE FROM walbraid.former_labels_writer
    WHERE NOT EXISTS (SELECT FROM pg_enum WHERE oid = enum_value)),
scrubbed AS (
    DELETE FROM walbraid.scrub_tables_writer
    WHERE stream = $1 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation))
DELETE FROM walbraid.found_empty_writer
WHERE stream = $1 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation)";

/// The subscriber has the row's table neither under its name nor under another. With a join, the
/// server would visit every schema's table of that name.
const IS_ABSENT: &str = "stream = $1 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation)
    AND (SELECT oid FROM pg_class WHERE relname = table_name::name AND relnamespace = (
             SELECT oid FROM pg_namespace WHERE nspname = table_schema::name)) IS NULL";

/// A new mark can precede the inventory that publishes its table.
const IS_SETTLED: &str = "since < now() - interval '10 seconds'";

/// The inventory of this WAL position and Unix time in microseconds knows the mark's table. An
/// earlier one does not, and its successor may be anywhere in the backlog.
const PRECEDES_INVENTORY: &str =
    "coalesce(seen_lsn <= $4::pg_lsn, extract(epoch FROM since) * 1000000 < $5::int8)";

/// Those of the `labels`, each `schema.table`, that name no table of the subscriber.
pub async fn list_unknown_labels(sql: &Sql, labels: &[Arc<str>]) -> Result<Vec<Arc<str>>, Failure> {
    let select = "SELECT NOT EXISTS (
            SELECT FROM generate_series(1, length(label)) dot
            WHERE CASE substr(label, dot, 1) WHEN '.' THEN (
                SELECT true FROM pg_class WHERE relname = substr(label, dot + 1)::name
                    AND relnamespace = (
                        SELECT oid FROM pg_namespace WHERE nspname = left(label, dot - 1)::name))
            END)
        FROM unnest($1::text[]) WITH ORDINALITY u (label, place) ORDER BY place";
    let storable = |label: &Arc<str>| legible(sql.server_encoding(), label.to_string());
    let rows = sql
        .query(select, &[&Vec::from_iter(labels.iter().map(storable))])
        .await?;
    let mut unknown = Vec::new();
    for (label, row) in labels.iter().zip(rows) {
        unknown.extend(row.try_get::<_, bool>(0)?.then(|| Arc::clone(label)));
    }
    Ok(unknown)
}

/// Deletes the rows that hold the OID of a dropped object.
pub async fn forget_oids(sql: &Sql, stream: &str) -> Result<(), Failure> {
    sql.execute(DELETE_BY_OID, &[&stream]).await?;
    Ok(())
}

/// The tables that have a finished copy or a mark, although the subscriber lacks them.
async fn list_absent(sql: &Sql, stream: &str) -> Result<HashSet<TableName>, Failure> {
    let select = format!(
        "SELECT table_schema, table_name FROM walbraid.table_sync_writer
         WHERE state = 'ready' AND {IS_ABSENT}
         UNION SELECT table_schema, table_name FROM walbraid.out_of_sync_writer
         WHERE {IS_SETTLED} AND {IS_ABSENT}"
    );
    let mut tables = HashSet::new();
    for row in sql.query(&select, &[&stream]).await? {
        let [schema, name] =
            [row.try_get(0)?, row.try_get(1)?].map(|one| unescaped(sql.server_encoding(), one));
        tables.insert(TableName::new(schema, name));
    }
    Ok(tables)
}

/// Deletes the finished copies and the marks of the unpublished tables that the subscriber lacks.
pub async fn forget_tables(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let mut tables = list_absent(sql, stream).await?;
    if tables.is_empty() {
        return Ok(());
    }
    let Some(baseline) = Baseline::load(sql, stream).await? else {
        return Ok(());
    };
    for member in &baseline.inventory.members {
        if !member.routes.is_empty() {
            tables.remove(member.target());
        }
    }
    let (_, lsn, time) = baseline.inventory.taken;
    let lsn = PgLsn::from(lsn);
    let stored = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let names = tables
        .iter()
        .map(|table| (stored(&table.schema), stored(&table.name)));
    let (schemas, names): (Vec<String>, Vec<String>) = names.unzip();
    let is_listed = "(table_schema, table_name) IN (SELECT * FROM unnest($2::text[], $3::text[]))";
    // Foreign keys do not cascade in replica mode.
    let delete = format!(
        "WITH gone AS (
             DELETE FROM walbraid.table_sync_writer
             WHERE state = 'ready' AND {is_listed} AND {IS_ABSENT} RETURNING id),
         parked AS (DELETE FROM walbraid.parked_writer WHERE table_id IN (TABLE gone)),
         shapes AS (DELETE FROM walbraid.parked_definitions_writer WHERE table_id IN (TABLE gone)),
         chunks AS (DELETE FROM walbraid.copy_chunks_writer WHERE table_id IN (TABLE gone))
         DELETE FROM walbraid.out_of_sync_writer
         WHERE {IS_SETTLED} AND {PRECEDES_INVENTORY} AND {is_listed} AND {IS_ABSENT}"
    );
    sql.execute(&delete, &[&stream, &schemas, &names, &lsn, &time])
        .await?;
    Ok(())
}

//! The tables whose first rows are a stream's: those that it has copied, and those in
//! `walbraid.found_empty`.

use std::collections::HashSet;

use tokio_postgres::types::{Oid, ToSql, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::table_name;
use crate::database::catalog::Session;
use crate::database::encoding::escaped;
use crate::store::deferred::WAITING_TABLES;

/// A subquery: the relation that has the name in `table_schema` and `table_name`.
const NAMED: &str = "(
    SELECT oid FROM pg_class WHERE relname = table_name::name
       AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = table_schema::name))";

/// Records that the stream found a table empty.
pub async fn add_empty(sql: &Sql, stream: &str, relation: Oid) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.found_empty_writer VALUES ($1, $2)
                  ON CONFLICT DO NOTHING";
    sql.query_typed(insert, &[(&stream, Type::TEXT), (&relation, Type::OID)])
        .await?;
    Ok(())
}

/// Whether the stream has copied this very table, or has found it empty.
pub async fn is_filled(
    session: &Session,
    stream: &str,
    table: &TableName,
) -> Result<bool, Failure> {
    Ok(check_filled(session, stream, std::slice::from_ref(table)).await? == [true])
}

/// Like [`is_filled`], for each of `tables`.
pub async fn check_filled(
    session: &Session,
    stream: &str,
    tables: &[TableName],
) -> Result<Vec<bool>, Failure> {
    let select = "
        SELECT EXISTS (SELECT FROM walbraid.table_sync_writer
                       WHERE (stream, table_schema, table_name) = ($1, w.schema, w.name) OFFSET 0)
            OR EXISTS (SELECT FROM walbraid.found_empty_writer WHERE stream = $1 AND relation = (
                SELECT oid FROM pg_class WHERE relname = w.name::name AND relnamespace
                    = (SELECT oid FROM pg_namespace WHERE nspname = w.schema::name)) OFFSET 0)
            AS is_filled
        FROM unnest($2::text[], $3::text[]) WITH ORDINALITY w (schema, name, number)
        ORDER BY w.number";
    let stored = |name: &str| escaped(session.server_encoding(), name).into_owned();
    let schemas = Vec::from_iter(tables.iter().map(|table| stored(&table.schema)));
    let names = Vec::from_iter(tables.iter().map(|table| stored(&table.name)));
    let rows = session.query(select, &[&stream, &schemas, &names]).await?;
    rows.iter()
        .map(|row| Ok(row.try_get("is_filled")?))
        .collect()
}

/// Records that the stream created the table with this quoted name, if it exists.
pub async fn add_created(session: &Session, stream: &str, name: &str) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.found_empty_writer
                  SELECT $1, to_regclass($2) WHERE to_regclass($2) IS NOT NULL
                  ON CONFLICT DO NOTHING";
    session.query(insert, &[&stream, &name]).await?;
    Ok(())
}

/// Keeps the fact that the stream has copied a table, before the record of that copy is deleted.
pub async fn add_copied(session: &Session, stream: &str, table: &TableName) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.found_empty_writer
                  SELECT stream, relation FROM walbraid.table_sync_writer
                  WHERE (stream, table_schema, table_name) = ($1, $2, $3)
                      AND relation IS NOT NULL AND started_at IS NOT NULL
                  ON CONFLICT DO NOTHING";
    let encoding = session.server_encoding();
    let [schema, name] = [&table.schema, &table.name].map(|one| escaped(encoding, one));
    session.query(insert, &[&stream, &schema, &name]).await?;
    Ok(())
}

/// The tables with these names or OIDs, with their partitions and ancestors.
pub async fn locate(
    sql: &Sql,
    tables: &[TableName],
    relations: &[Oid],
) -> Result<HashSet<TableName>, Failure> {
    if tables.is_empty() && relations.is_empty() {
        return Ok(HashSet::new());
    }
    let stored = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let schemas = Vec::from_iter(tables.iter().map(|table| stored(&table.schema)));
    let names = Vec::from_iter(tables.iter().map(|table| stored(&table.name)));
    let seeds = format!(
        "SELECT {NAMED} FROM unnest($1::text[], $2::text[]) u (table_schema, table_name)
         UNION SELECT unnest($3::oid[])"
    );
    overlapping(sql, &seeds, &[&schemas, &names, &relations]).await
}

/// The tables that the stream has copied, or found empty before it wrote to them.
pub async fn filled_by(sql: &Sql, stream: &str) -> Result<HashSet<TableName>, Failure> {
    let seeds = format!(
        "SELECT relation FROM walbraid.found_empty_writer WHERE stream = $1
         UNION SELECT unnest(ARRAY[relation, {NAMED}]) FROM walbraid.table_sync_writer
         WHERE stream = $1"
    );
    overlapping(sql, &seeds, &[&stream]).await
}

/// The stream's copied tables that have a parent, if the table with row `id` is the last of them to
/// be loaded and indexed. Otherwise none. A copy that fails does not count.
pub async fn list_loaded_children(sql: &Sql, stream: &str, id: i32) -> Result<Vec<Oid>, Failure> {
    let is_child = format!("EXISTS (SELECT FROM pg_inherits WHERE inhrelid = {NAMED} OFFSET 0)");
    let select = format!(
        "SELECT {NAMED} FROM walbraid.table_sync_writer
         WHERE stream = $1 AND {is_child} AND CASE
            WHEN (SELECT {is_child} FROM walbraid.table_sync_writer WHERE id = $2)
            THEN NOT EXISTS (
                SELECT FROM walbraid.table_sync_writer
                WHERE stream = $1 AND id <> $2 AND state <> 'ready' AND error IS NULL
                  AND (state <> 'catching_up' OR (table_schema, table_name) IN ({WAITING_TABLES}))
                  AND {is_child}) END"
    );
    let parameters: [(&(dyn ToSql + Sync), Type); 2] = [(&stream, Type::TEXT), (&id, Type::INT4)];
    let rows = sql.query_typed(&select, &parameters).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The tables whose OIDs `seeds` selects, with their partitions and ancestors. Takes no locks.
async fn overlapping(
    sql: &Sql,
    seeds: &str,
    parameters: &[&(dyn ToSql + Sync)],
) -> Result<HashSet<TableName>, Failure> {
    let select = format!(
        "WITH RECURSIVE seeds (oid) AS ({seeds}),
         below (oid) AS (
             TABLE seeds
             UNION SELECT inhrelid FROM below, LATERAL (
                 SELECT inhrelid FROM pg_inherits WHERE inhparent = below.oid OFFSET 0) i
             WHERE (SELECT relispartition FROM pg_class WHERE oid = inhrelid))
         SELECT (SELECT nspname FROM pg_namespace WHERE oid = relnamespace), relname
         FROM (TABLE below UNION SELECT pg_partition_ancestors(oid)::oid FROM seeds) found,
         LATERAL (SELECT relname, relnamespace FROM pg_class
                  WHERE oid = found.oid AND relkind IN ('r', 'p') OFFSET 0) c"
    );
    let rows = sql.query(&select, parameters).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

/// The OIDs of the tables that the stream has filled, or is about to.
pub async fn list_relations(session: &Session, stream: &str) -> Result<Vec<Oid>, Failure> {
    let select = format!(
        "SELECT relation FROM walbraid.found_empty_writer WHERE stream = $1
         UNION SELECT {NAMED} FROM walbraid.table_sync_writer WHERE stream = $1"
    );
    let mut relations = Vec::new();
    for row in session
        .query_typed(&select, &[(&stream, Type::TEXT)])
        .await?
    {
        relations.extend(row.try_get::<_, Option<Oid>>("relation")?);
    }
    Ok(relations)
}

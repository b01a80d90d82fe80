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

/// Records that the stream found a table empty.
pub async fn add_empty(sql: &Sql, stream: &str, relation: Oid) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.found_empty_writer VALUES ($1, $2)
                  ON CONFLICT DO NOTHING";
    sql.query_typed(insert, &[(&stream, Type::TEXT), (&relation, Type::OID)])
        .await?;
    Ok(())
}

/// Records that the stream created the table with this quoted name, if it exists.
pub async fn add_created(session: &Session, stream: &str, name: &str) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.found_empty_writer
                  SELECT $1, to_regclass($2) WHERE to_regclass($2) IS NOT NULL
                  ON CONFLICT DO NOTHING";
    session.query(insert, &[&stream, &name]).await?;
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
    let seeds = "SELECT oid FROM unnest($1::text[], $2::text[]) u (s, n)
                 JOIN tables ON (nspname, relname) = (s::name, n::name)
                 UNION SELECT unnest($3::oid[])";
    overlapping(sql, seeds, &[&schemas, &names, &relations]).await
}

/// The tables that the stream has copied, or found empty before it wrote to them.
pub async fn filled_by(sql: &Sql, stream: &str) -> Result<HashSet<TableName>, Failure> {
    let seeds = "SELECT relation FROM walbraid.found_empty_writer WHERE stream = $1
                 UNION SELECT relation FROM walbraid.table_sync_writer WHERE stream = $1
                 UNION SELECT oid FROM walbraid.table_sync_writer
                 JOIN tables ON (nspname, relname) = (table_schema::name, table_name::name)
                 WHERE stream = $1";
    overlapping(sql, seeds, &[&stream]).await
}

/// The tables whose OIDs `seeds` selects, with their partitions and ancestors. Takes no locks.
async fn overlapping(
    sql: &Sql,
    seeds: &str,
    parameters: &[&(dyn ToSql + Sync)],
) -> Result<HashSet<TableName>, Failure> {
    let select = format!(
        "WITH tables AS NOT MATERIALIZED (
             SELECT c.oid, nspname, relname, relispartition
             FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
             WHERE relkind IN ('r', 'p')),
         seeds AS ({seeds}),
         pairs AS (SELECT oid AS part, pg_partition_ancestors(oid)::oid AS whole
                   FROM tables WHERE relispartition)
         SELECT nspname, relname FROM tables
         WHERE oid IN (TABLE seeds)
            OR oid IN (SELECT part FROM pairs WHERE whole IN (TABLE seeds))
            OR oid IN (SELECT whole FROM pairs WHERE part IN (TABLE seeds))"
    );
    let rows = sql.query(&select, parameters).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

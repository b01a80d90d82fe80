//! Stores DDL that the consumer runs after a copy, or once it has reached an LSN.

use tokio_postgres::types::PgLsn;
use walbraid_catalog::{DeferredStatement, IndexBuild};
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::encoding::escaped;
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

use super::index_builds::{cancel_all, interrupt_all, is_build_sql};
use super::progress::table_name;

/// A subquery: the LSN below which all lanes of stream `$1` have applied or parked everything.
pub(super) const REACHED_LSN: &str = "(
    SELECT min(greatest(l.flushed_lsn, l.quiet_until_lsn, s.start_lsn))
    FROM walbraid.lanes l JOIN walbraid.streams s USING (stream) WHERE stream = $1)";

/// A condition: the lanes of stream `$1` have reached the LSN of statement `d`. Schema version 4
/// lacks the column.
pub(super) fn is_reached_sql() -> String {
    format!("coalesce((to_jsonb(d) ->> 'after_lsn')::pg_lsn <= {REACHED_LSN}, true)")
}

/// A statement that has not succeeded yet.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Deferred {
    /// Its id in `walbraid.deferred_ddl`.
    pub id: i32,
    /// The table whose load it waits for; `None` if it waits until all tables are ready.
    pub table: Option<TableName>,
    /// The SQL.
    pub statement: String,
    /// Why it failed. It runs again when a consumer starts.
    pub error: Option<String>,
    /// The schema and name of the index, if the statement builds one beside the stream.
    pub index: Option<TableName>,
    /// Whether it adds its table's primary key.
    pub is_table_key: bool,
}

/// Stores a statement to run after the load of `table`, or once all tables are ready. Statements
/// run in the order stored, each in its own transaction, with `search_path = pg_catalog`.
pub async fn defer(
    sql: &Sql,
    stream: &str,
    table: Option<&TableName>,
    statement: &str,
) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.deferred_ddl_writer
                      (stream, table_schema, table_name, statement) VALUES ($1, $2, $3, $4)";
    let schema = table.map(|table| escaped(sql.server_encoding(), &table.schema));
    let name = table.map(|table| escaped(sql.server_encoding(), &table.name));
    sql.execute(insert, &[&stream, &schema, &name, &statement])
        .await?;
    Ok(())
}

/// Stores statements to run once all tables are ready and every lane has reached `lsn`. They must
/// complete the schema, because they replace the pending index builds.
pub async fn defer_until(
    sql: &Sql,
    stream: &str,
    lsn: Lsn,
    statements: &[String],
) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.deferred_ddl_writer (stream, after_lsn, statement)
                  SELECT $1, $2, unnest($3::text[])";
    sql.execute(insert, &[&stream, &PgLsn::from(lsn.0), &statements])
        .await?;
    cancel_all(sql, stream).await
}

/// Deletes the statements that remain. A concurrent index build is only interrupted, because it
/// does nothing if its index exists by then.
pub async fn clear_deferred(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let is_build = is_build_sql();
    let delete =
        format!("DELETE FROM walbraid.deferred_ddl_writer WHERE stream = $1 AND NOT {is_build}");
    sql.execute(&delete, &[&stream]).await?;
    interrupt_all(sql, stream).await
}

/// The statements that remain, in order.
pub async fn deferred(sql: &Sql, stream: &str) -> Result<Vec<Deferred>, Failure> {
    let mut all = Vec::new();
    if !schema::supports(sql, SchemaFeature::TableSync).await? {
        return Ok(all);
    }
    let select = "SELECT table_schema, table_name, id, statement, error
                  FROM walbraid.deferred_ddl WHERE stream = $1 ORDER BY id";
    for row in sql.query(select, &[&stream]).await? {
        let schema: Option<&str> = row.try_get(0)?;
        let DeferredStatement {
            sql: text,
            build,
            is_table_key,
            ..
        } = DeferredStatement::decode(row.try_get(3)?);
        // An earlier release may have stored an error, which does not keep an index from its build.
        let error: Option<String> = row.try_get(4)?;
        all.push(Deferred {
            is_table_key,
            id: row.try_get(2)?,
            table: schema.map(|_| table_name(sql, &row)).transpose()?,
            statement: build.as_ref().map_or(text, IndexBuild::create_sql),
            error: error.filter(|_| build.is_none()),
            index: build.map(|build| build.index),
        });
    }
    Ok(all)
}

//! `walbraid.deferred_ddl`: the statements that run after a copy, at an LSN, or beside the stream.

pub mod builds;

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, ToSql, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Lsn, StopKind};
use walbraid_wire::Sql;

use super::schema;
use crate::database::catalog::Session;
use crate::database::encoding::{escaped, unescaped};

/// A subquery: the LSN below which all lanes of stream `$1` have applied or parked everything.
pub(crate) const REACHED_LSN: &str = "(
    SELECT min(greatest(l.flushed_lsn, l.quiet_until_lsn, s.start_lsn))
    FROM walbraid.lanes l JOIN walbraid.streams s USING (stream) WHERE stream = $1)";

/// A query: the tables of stream `$1` whose load a statement waits for.
pub(crate) const WAITING_TABLES: &str = "
    SELECT table_schema, table_name FROM walbraid.deferred_ddl_writer
    WHERE stream = $1 AND error IS NULL AND table_name IS NOT NULL";

/// A condition: stream `$1` has an index to build.
pub(crate) const HAS_BUILDS: &str = "
    EXISTS (SELECT FROM walbraid.deferred_ddl_writer WHERE stream = $1 AND kind = 'index build')";

/// A condition: the statement is an index build.
const IS_BUILD: &str = "kind IS NOT DISTINCT FROM 'index build'";

/// The columns of [`DeferredFacts`].
const FACT_COLUMNS: &str = "kind, uses, checked_key, index_name, index_table, index_target, \
    index_definition, is_unique, parent_index, commit_lsn, follow_ups";

/// A condition: every table of stream `$1` is ready.
const IS_READY: &str =
    "NOT EXISTS (SELECT FROM walbraid.table_sync_writer WHERE stream = $1 AND state <> 'ready')";

/// The most statements that [`list_due`] returns.
const DUE_ROWS_MAX: usize = 500;

/// The role of a statement.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum DeferredKind {
    /// Any other statement.
    #[default]
    #[serde(rename = "statement")]
    Statement,
    /// It adds a table's key.
    #[serde(rename = "table key")]
    TableKey,
    /// It builds an index beside the stream.
    #[serde(rename = "index build")]
    IndexBuild,
}

/// The unquoted schema and name of an object.
pub type NamePair = (String, String);

/// The columns on which a statement's readers decide.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeferredFacts {
    /// The statement's role.
    pub kind: DeferredKind,
    /// The tables, types and functions that it needs.
    pub uses: Vec<NamePair>,
    /// If it adds a foreign key and checks the rows: the quoted table and constraint.
    pub checked_key: Option<(String, String)>,
    /// The index of a build, or of a statement that may run beside other CREATE INDEX statements.
    pub index_name: Option<NamePair>,
    /// The index's table. This and the following columns belong to an index build.
    pub index_table: Option<NamePair>,
    /// The table under whose name the rows are published and copied.
    pub index_target: Option<NamePair>,
    /// The part of CREATE INDEX that follows the table.
    pub index_definition: Option<String>,
    /// Whether the index is unique. Any statement that adds a unique index has it too.
    pub is_unique: bool,
    /// The quoted index to which a follow-up attaches it.
    pub parent_index: Option<String>,
    /// The publisher's transaction that created the index.
    pub commit_lsn: Option<Lsn>,
    /// The statements that run once the index is built.
    pub follow_ups: Vec<String>,
}

/// A stored statement.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub struct DeferredRow {
    /// Its id. Statements run in this order.
    pub id: i32,
    table_schema: Option<String>,
    table_name: Option<String>,
    /// The stored text.
    pub statement: String,
    /// Why it failed.
    pub error: Option<String>,
    /// `None` if the statement is plain SQL.
    #[serde(flatten)]
    pub facts: Option<DeferredFacts>,
}

impl DeferredRow {
    /// The table whose load it waits for; `None` if it waits until all tables are ready.
    pub fn table(&self, server_encoding: &str) -> Option<TableName> {
        let read = |name: &Option<String>| Some(unescaped(server_encoding, name.clone()?));
        Some(TableName::new(
            read(&self.table_schema)?,
            read(&self.table_name)?,
        ))
    }
}

fn read_row(row: &Row) -> Result<DeferredRow, Failure> {
    serde_json::from_str(row.try_get(0)?).map_err(|error| {
        let message = format!("cannot read a row of walbraid.deferred_ddl: {error}");
        Failure::definite(StopKind::SubscriberShape, message)
    })
}

/// Runs a query from [`select_sql`].
async fn select(
    sql: &Sql,
    query: &str,
    parameters: &[(&(dyn ToSql + Sync), Type)],
) -> Result<Vec<DeferredRow>, Failure> {
    let rows = sql.query_typed(query, parameters).await?;
    rows.iter().map(read_row).collect()
}

/// A query: the rows of `relation` that meet `condition`, in order. At most `limit`, which is SQL.
fn select_sql(relation: &str, condition: &str, limit: &str) -> String {
    format!(
        "SELECT to_jsonb(d)::text FROM (
             SELECT * FROM walbraid.{relation} d WHERE stream = $1 AND {condition}
             ORDER BY id LIMIT {limit}) d
         ORDER BY id"
    )
}

fn select_due_sql(choice: &str) -> String {
    let condition = format!("error IS NULL AND {} AND {choice}", is_due_sql());
    select_sql("deferred_ddl_writer", &condition, &DUE_ROWS_MAX.to_string())
}

/// A FROM clause for one row with the facts in `json`, which is an SQL expression.
fn facts_sql(json: &str) -> String {
    format!("jsonb_populate_record(NULL::walbraid.deferred_ddl, {json}::text::jsonb)")
}

/// A condition: the statement is no index build, and the lanes of stream `$1` have reached its LSN.
fn is_due_sql() -> String {
    format!("kind IS DISTINCT FROM 'index build' AND coalesce(after_lsn <= {REACHED_LSN}, true)")
}

/// A condition: stream `$1` has a statement for the loader. Failed statements count if `$2`.
pub(crate) fn has_due_sql() -> String {
    format!(
        "EXISTS (SELECT FROM walbraid.deferred_ddl_writer
                 WHERE stream = $1 AND (error IS NULL OR $2) AND {})",
        is_due_sql()
    )
}

fn escape_table(sql: &Sql, table: Option<&TableName>) -> (Option<String>, Option<String>) {
    let escape = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let names = table.map(|table| (escape(&table.schema), escape(&table.name)));
    names.unzip()
}

/// Stores statements that wait for the load of their table, or until all tables are ready. The ids
/// follow their order.
pub async fn insert_all(
    sql: &Sql,
    stream: &str,
    rows: &[(Option<&TableName>, String, DeferredFacts)],
) -> Result<(), Failure> {
    let mut schemas = Vec::new();
    let mut names = Vec::new();
    let mut statements = Vec::new();
    let mut documents = Vec::new();
    for (table, statement, facts) in rows {
        let (schema, name) = escape_table(sql, *table);
        schemas.push(schema);
        names.push(name);
        statements.push(statement.as_str());
        documents.push(serde_json::json!(facts).to_string());
    }
    let insert = format!(
        "INSERT INTO walbraid.deferred_ddl_writer
             (stream, table_schema, table_name, statement, {FACT_COLUMNS})
         SELECT $1::text, u.table_schema, u.table_name, u.statement, {FACT_COLUMNS}
         FROM unnest($2::text[], $3::text[], $4::text[], $5::text[])
                  WITH ORDINALITY u (table_schema, table_name, statement, facts, place),
              jsonb_populate_record(NULL::walbraid.deferred_ddl, u.facts::jsonb)
         ORDER BY u.place"
    );
    sql.execute(
        &insert,
        &[&stream, &schemas, &names, &statements, &documents],
    )
    .await?;
    Ok(())
}

/// The facts by which a validation finds its foreign key.
#[derive(Debug)]
pub struct KeyIdentity {
    /// The constraint's OID.
    pub oid: u32,
    /// The OID of its table.
    pub relation: u32,
    /// Its unquoted name.
    pub name: String,
}

impl KeyIdentity {
    /// Reads a row with the columns `oid`, `conrelid` and `conname` of `pg_constraint`.
    pub fn read(row: &Row) -> Result<Self, Failure> {
        Ok(Self {
            oid: row.try_get("oid")?,
            relation: row.try_get("conrelid")?,
            name: row.try_get("conname")?,
        })
    }
}

/// Stores a statement that validates the constraint with this OID once all tables are ready.
pub async fn insert_validation(
    sql: &Sql,
    stream: &str,
    key: u32,
    statement: &str,
) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.deferred_ddl_writer
                      (stream, statement, kind, key_oid, key_relation, key_name)
                  SELECT $1, $2, 'statement', oid, conrelid, conname
                  FROM pg_constraint WHERE oid = $3";
    sql.execute(insert, &[&stream, &statement, &key]).await?;
    Ok(())
}

/// Deletes the validations of dropped constraints, before another one can take their name.
pub async fn delete_stale_validations(session: &Session, stream: &str) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.deferred_ddl_writer
                  WHERE stream = $1 AND key_oid IS NOT NULL AND NOT EXISTS (
                      SELECT FROM pg_constraint
                      WHERE conrelid = key_relation AND (oid = key_oid OR conname = key_name))";
    session.query(delete, &[&stream]).await?;
    Ok(())
}

/// Deletes the validations whose constraint now has another name or OID, and returns those
/// constraints. The caller must store new validations in the same transaction.
pub async fn take_outdated_validations(
    session: &Session,
    stream: &str,
) -> Result<Vec<KeyIdentity>, Failure> {
    let delete = "DELETE FROM walbraid.deferred_ddl_writer USING pg_constraint k
                  WHERE stream = $1 AND k.conrelid = key_relation AND CASE
                      WHEN k.oid = key_oid THEN k.conname <> key_name
                      ELSE k.conname = key_name
                          AND NOT EXISTS (SELECT FROM pg_constraint WHERE oid = key_oid) END
                  RETURNING k.oid, k.conrelid, k.conname::text";
    let rows = session.query(delete, &[&stream]).await?;
    rows.iter().map(KeyIdentity::read).collect()
}

/// Stores statements that wait until all tables are ready and every lane has reached `lsn`.
pub async fn insert_until(
    sql: &Sql,
    stream: &str,
    lsn: Lsn,
    statements: &[String],
) -> Result<(), Failure> {
    let insert = "INSERT INTO walbraid.deferred_ddl_writer (stream, after_lsn, kind, statement)
                  SELECT $1, $2, 'statement', unnest($3::text[])";
    sql.execute(insert, &[&stream, &PgLsn::from(lsn.0), &statements])
        .await?;
    Ok(())
}

/// The stream's statements, in order. This works for a role that may only read.
pub async fn read_all(sql: &Sql, stream: &str) -> Result<Vec<DeferredRow>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    let query = select_sql("deferred_ddl", "true", "ALL");
    select(sql, &query, &[(&stream, Type::TEXT)]).await
}

/// The statements that do not wait for an LSN, in order.
pub async fn read_without_lsn(sql: &Sql, stream: &str) -> Result<Vec<DeferredRow>, Failure> {
    let query = select_sql("deferred_ddl_writer", "after_lsn IS NULL", "ALL");
    select(sql, &query, &[(&stream, Type::TEXT)]).await
}

/// The next statements to run after the load of `table`. Without a table, they are the next of all
/// statements, provided that every table is ready.
pub async fn list_due(
    session: &Session,
    stream: &str,
    table: Option<&TableName>,
) -> Result<Vec<DeferredRow>, Failure> {
    static OF_TABLE: LazyLock<String> =
        LazyLock::new(|| select_due_sql("(table_schema, table_name) = ($2, $3)"));
    static OF_STREAM: LazyLock<String> = LazyLock::new(|| select_due_sql(IS_READY));
    let rows = if table.is_some() {
        let (schema, name) = escape_table(session, table);
        session
            .query(OF_TABLE.as_str(), &[&stream, &schema, &name])
            .await?
    } else {
        session.query(OF_STREAM.as_str(), &[&stream]).await?
    };
    rows.iter().map(read_row).collect()
}

/// A statement from [`list_due`], if it is still due. One that is part of a copy does not wait for
/// other tables.
pub async fn find_due(
    session: &Session,
    stream: &str,
    id: i32,
    is_part_of_copy: bool,
) -> Result<Option<DeferredRow>, Failure> {
    static SELECT: LazyLock<String> =
        LazyLock::new(|| select_due_sql(&format!("id = $2 AND ($3 OR {IS_READY})")));
    let rows = session
        .query(SELECT.as_str(), &[&stream, &id, &is_part_of_copy])
        .await?;
    rows.first().map(read_row).transpose()
}

/// The first failed statement whose id is above `id`.
pub async fn find_failed(sql: &Sql, stream: &str, id: i32) -> Result<Option<DeferredRow>, Failure> {
    let query = select_sql("deferred_ddl_writer", "error IS NOT NULL AND id > $2", "1");
    let rows = select(sql, &query, &[(&stream, Type::TEXT), (&id, Type::INT4)]).await?;
    Ok(rows.into_iter().next())
}

/// Stores why a statement failed.
pub async fn set_error(sql: &Sql, id: i32, error: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.deferred_ddl_writer SET error = $2 WHERE id = $1";
    sql.execute(update, &[&id, &error]).await?;
    Ok(())
}

/// Lets the statements that failed run again.
pub async fn clear_errors(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.deferred_ddl_writer SET error = NULL
                  WHERE stream = $1 AND error IS NOT NULL";
    sql.execute(update, &[&stream]).await?;
    Ok(())
}

/// Like [`clear_errors`], for the statements that wait until all tables are ready.
pub async fn clear_errors_until_ready(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let update = format!(
        "UPDATE walbraid.deferred_ddl_writer SET error = NULL
         WHERE stream = $1 AND error IS NOT NULL AND table_name IS NULL AND NOT ({IS_BUILD})"
    );
    sql.execute(&update, &[&stream]).await?;
    Ok(())
}

/// Whether a statement is still stored.
pub async fn exists(sql: &Sql, id: i32) -> Result<bool, Failure> {
    let select = "SELECT FROM walbraid.deferred_ddl_writer WHERE id = $1";
    let rows = sql.query_typed(select, &[(&id, Type::INT4)]).await?;
    Ok(!rows.is_empty())
}

/// The SQL that fails a batch if its statement is no longer stored.
pub fn require_sql(id: i32) -> String {
    format!(
        "DO $$ BEGIN IF NOT EXISTS (SELECT FROM walbraid.deferred_ddl_writer WHERE id = {id}) THEN \
         RAISE 'deferred statement {id} is no longer needed'; END IF; END $$"
    )
}

/// The SQL that deletes a statement, for the batch that runs it.
pub fn delete_sql(id: i32) -> String {
    format!("DELETE FROM walbraid.deferred_ddl_writer WHERE id = {id}")
}

/// The SQL that replaces a statement by its remainder, for the batch that runs its first part. If
/// `is_complete` holds by then, the statement is deleted.
pub fn replace_sql(id: i32, remainder: &str, facts: &DeferredFacts, is_complete: &str) -> String {
    let facts = facts_sql(&quote::literal(&serde_json::json!(facts).to_string()));
    format!(
        "{} AND {is_complete}; UPDATE walbraid.deferred_ddl_writer \
         SET statement = {}, ({FACT_COLUMNS}) = (SELECT {FACT_COLUMNS} FROM {facts}) \
         WHERE id = {id}",
        delete_sql(id),
        quote::literal(remainder)
    )
}

/// Deletes a statement, and returns it if it was still there.
pub async fn delete(sql: &Sql, id: i32) -> Result<Option<DeferredRow>, Failure> {
    let delete = "DELETE FROM walbraid.deferred_ddl_writer d WHERE id = $1
                  RETURNING to_jsonb(d)::text";
    let rows = sql.query_typed(delete, &[(&id, Type::INT4)]).await?;
    rows.first().map(read_row).transpose()
}

/// Deletes the stream's statements, except its index builds.
pub async fn delete_statements(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let delete = format!(
        "DELETE FROM walbraid.deferred_ddl_writer d WHERE stream = $1 AND NOT ({IS_BUILD})"
    );
    sql.execute(&delete, &[&stream]).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(mut columns: Value) -> DeferredRow {
        (columns["id"], columns["statement"]) = (json!(7), json!("SELECT"));
        (columns["stream"], columns["error"]) = (json!("s"), Value::Null);
        serde_json::from_str(&columns.to_string()).expect("the row is complete")
    }

    #[test]
    fn only_a_row_with_a_kind_has_facts() {
        let facts = DeferredFacts {
            kind: DeferredKind::IndexBuild,
            uses: vec![("a".to_owned(), "t".to_owned())],
            commit_lsn: Some(Lsn(16)),
            ..DeferredFacts::default()
        };
        let mut columns = json!(facts);
        assert_eq!(columns["kind"], "index build");
        assert_eq!(columns["uses"], json!([["a", "t"]]));
        assert_eq!(read(columns.clone()).facts, Some(facts));
        columns["kind"] = Value::Null;
        assert_eq!(read(columns).facts, None);
        let plain = read(json!({ "table_schema": "a", "table_name": "\\u{3a9}" }));
        assert_eq!(plain.facts, None);
        assert_eq!(plain.table("LATIN1"), Some(TableName::new("a", "Ω")));
    }

    #[test]
    fn every_fact_is_written() {
        let facts = json!(DeferredFacts::default());
        let columns = Vec::from_iter(FACT_COLUMNS.split(", "));
        assert!(columns.iter().all(|column| facts.get(*column).is_some()));
        assert_eq!(facts.as_object().map(|all| all.len()), Some(columns.len()));
    }
}

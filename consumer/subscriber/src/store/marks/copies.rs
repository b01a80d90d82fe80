//! The statements that keep the marks in step with table copies and replicated renames.

use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::Mark;
use crate::database::catalog::Session;
use crate::database::encoding::{escaped, legible, unescaped};

const KEEP_MARKS: &str = "
WITH chunks AS (DELETE FROM walbraid.copy_chunks_writer WHERE table_id = $1)
UPDATE walbraid.out_of_sync_writer m SET repairing = false, seen_lsn = NULL
FROM walbraid.table_sync_writer t
WHERE t.id = $1 AND m.stream = t.stream
  AND (m.table_schema, m.table_name) = (t.table_schema, t.table_name)";

/// Foreign keys do not cascade in replica mode.
///
/// An inventory can be read before the schema changes that it has seen. Its marks already have the
/// names from after them, so this statement and the next leave them alone.
const FORGET: &str = "
WITH gone AS (
    DELETE FROM walbraid.table_sync_writer
    WHERE (stream, table_schema, table_name) = ($1, $2, $3) RETURNING id),
parked AS (DELETE FROM walbraid.parked_writer WHERE table_id IN (TABLE gone)),
shapes AS (DELETE FROM walbraid.parked_definitions_writer WHERE table_id IN (TABLE gone)),
chunks AS (DELETE FROM walbraid.copy_chunks_writer WHERE table_id IN (TABLE gone))
DELETE FROM walbraid.out_of_sync_writer
WHERE (stream, table_schema, table_name) = ($1, $2, $3) AND (seen_lsn > $4) IS NOT TRUE";

/// A NULL name stands for every table of the schema.
const RENAME: &str = "
WITH copies AS (
    UPDATE walbraid.table_sync_writer SET table_schema = $4, table_name = coalesce($5, table_name)
    WHERE (stream, table_schema, table_name) = ($1, $2, coalesce($3, table_name))),
repeated AS (
    DELETE FROM walbraid.out_of_sync_writer m USING walbraid.out_of_sync_writer later
    WHERE (m.stream, m.table_schema, m.table_name) = ($1, $2, coalesce($3, m.table_name))
        AND (later.stream, later.table_schema, later.table_name, later.cause, later.subject)
            = ($1, $4, coalesce($5, m.table_name), m.cause, m.subject)
        AND (m.seen_lsn > $6) IS NOT TRUE
    RETURNING m.table_name, m.cause, m.subject)
UPDATE walbraid.out_of_sync_writer SET table_schema = $4, table_name = coalesce($5, table_name)
WHERE (stream, table_schema, table_name) = ($1, $2, coalesce($3, table_name))
    AND (seen_lsn > $6) IS NOT TRUE AND (table_name, cause, subject) NOT IN (TABLE repeated)";

/// Stores in each mark of the table why it is not copied. No copy that is in progress clears them.
pub async fn withhold_all(
    sql: &Sql,
    stream: &str,
    table: &TableName,
    why: String,
) -> Result<(), Failure> {
    let keep = "UPDATE walbraid.out_of_sync_writer
                SET withheld = $4, repairing = false, seen_lsn = NULL
                WHERE (stream, table_schema, table_name) = ($1, $2, $3)";
    let encoding = sql.server_encoding();
    let [schema, name] = [&table.schema, &table.name].map(|one| escaped(encoding, one));
    let why = legible(encoding, why);
    sql.execute(keep, &[&stream, &schema, &name, &why]).await?;
    Ok(())
}

/// Lets the table's copy repair the marks from before its snapshot, and returns all that it
/// repairs. They have only a cause and a subject.
pub async fn claim_for_copy(
    sql: &Sql,
    stream: &str,
    table: &TableName,
    snapshot: Lsn,
) -> Result<Vec<Mark>, Failure> {
    let claim = "UPDATE walbraid.out_of_sync_writer SET repairing = true
                 WHERE (stream, table_schema, table_name) = ($1, $2, $3)
                     AND (repairing OR seen_lsn < $4)
                 RETURNING cause, subject";
    let encoding = sql.server_encoding();
    let schema = escaped(encoding, &table.schema);
    let name = escaped(encoding, &table.name);
    let lsn = PgLsn::from(snapshot.0);
    let mut marks = Vec::new();
    for row in sql.query(claim, &[&stream, &schema, &name, &lsn]).await? {
        let subject = unescaped(encoding, row.try_get("subject")?);
        marks.push(Mark::new(table.clone(), row.try_get("cause")?, "").about(subject));
    }
    Ok(marks)
}

/// Keeps the marks that the copy of a table would have repaired, and deletes the copy's chunks.
pub async fn cancel_repair(sql: &Sql, table_id: i32) -> Result<(), Failure> {
    sql.execute(KEEP_MARKS, &[&table_id]).await?;
    Ok(())
}

/// Deletes the copy of a table that was dropped at `commit_lsn`, and its marks from before then.
pub async fn forget_table(
    session: &Session,
    stream: &str,
    table: &TableName,
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    let encoding = session.server_encoding();
    let [schema, name] = [&table.schema, &table.name].map(|one| escaped(encoding, one));
    let lsn = PgLsn::from(commit_lsn.0);
    session
        .query(FORGET, &[&stream, &schema, &name, &lsn])
        .await?;
    Ok(())
}

/// Moves the copy of a table, and its marks from before `commit_lsn`, to its new name.
pub async fn rename_table(
    session: &Session,
    stream: &str,
    from: &TableName,
    to: &TableName,
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    let schemas = [from.schema.as_str(), to.schema.as_str()];
    let names = [Some(from.name.as_str()), Some(to.name.as_str())];
    rename(session, stream, schemas, names, commit_lsn).await
}

/// Like [`rename_table`], for every table of a schema.
pub async fn rename_schema(
    session: &Session,
    stream: &str,
    from: &str,
    to: &str,
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    rename(session, stream, [from, to], [None, None], commit_lsn).await
}

/// Each array holds the old name and the new one.
async fn rename(
    session: &Session,
    stream: &str,
    schemas: [&str; 2],
    names: [Option<&str>; 2],
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    let stored = |name: &str| escaped(session.server_encoding(), name).into_owned();
    let [old_schema, new_schema] = schemas.map(stored);
    let [old_name, new_name] = names.map(|name| name.map(stored));
    let lsn = PgLsn::from(commit_lsn.0);
    session
        .query(
            RENAME,
            &[
                &stream,
                &old_schema,
                &old_name,
                &new_schema,
                &new_name,
                &lsn,
            ],
        )
        .await?;
    Ok(())
}

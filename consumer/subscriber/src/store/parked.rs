//! `walbraid.parked` and `walbraid.parked_definitions`: the changes of tables that are not ready,
//! and the Avro schemas with which they are read.
//!
//! The lanes insert the changes together with a unit's rows, through `walbraid-apply`.

use std::collections::HashSet;

use tokio_postgres::types::{Oid, PgLsn};
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_wire::Sql;

use crate::database::catalog::Session;
use crate::database::encoding::escaped;

/// The next rows, up to about 2 MB.
const PAGE: &str = "
SELECT commit_lsn, position, definition, changes
FROM (SELECT *, sum(length(changes)) OVER (ORDER BY commit_lsn, position) - length(changes) AS sent
      FROM (SELECT * FROM walbraid.parked_writer
            WHERE table_id = $1 AND (commit_lsn, position) > ($2, $3) AND commit_lsn < $4
            ORDER BY commit_lsn, position LIMIT 2048) page) sized
WHERE sent < 2000000 ORDER BY commit_lsn, position";

const SIZE: &str = "
SELECT coalesce(sum(length(changes)), 0) FROM walbraid.parked_writer
WHERE table_id = $1 AND commit_lsn >= $2 AND commit_lsn < $3";

const DELETE: &str = "DELETE FROM walbraid.parked_writer WHERE table_id = $1 AND commit_lsn < $2";

/// Consecutive changes of one transaction to one table.
pub struct ParkedRow {
    pub commit_lsn: Lsn,
    pub position: i64,
    /// The fingerprint of their Avro schema.
    pub definition: i64,
    pub changes: Vec<u8>,
}

/// The rows that follow the commit LSN and position in `after`, and commit below `end`.
pub async fn read_page(
    session: &Session,
    table_id: i32,
    after: (Lsn, i64),
    end: Lsn,
) -> Result<Vec<ParkedRow>, Failure> {
    let (lsn, position) = after;
    let (lsn, end) = (PgLsn::from(lsn.0), PgLsn::from(end.0));
    let mut page = Vec::new();
    for row in session
        .query(PAGE, &[&table_id, &lsn, &position, &end])
        .await?
    {
        page.push(ParkedRow {
            commit_lsn: Lsn(row.try_get::<_, PgLsn>(0)?.into()),
            position: row.try_get(1)?,
            definition: row.try_get(2)?,
            changes: row.try_get(3)?,
        });
    }
    Ok(page)
}

/// The size of the changes that commit from `start` on and below `end`.
pub async fn size_bytes(
    session: &Session,
    table_id: i32,
    start: Lsn,
    end: Lsn,
) -> Result<u64, Failure> {
    let (start, end) = (PgLsn::from(start.0), PgLsn::from(end.0));
    let row = session.query_one(SIZE, &[&table_id, &start, &end]).await?;
    Ok(row.try_get::<_, i64>(0)?.unsigned_abs())
}

/// Deletes the changes that commit below `end`.
pub async fn delete_below(session: &Session, table_id: i32, end: Lsn) -> Result<(), Failure> {
    let end = PgLsn::from(end.0);
    session.query(DELETE, &[&table_id, &end]).await?;
    Ok(())
}

/// Gives up a table's changes, because the next snapshot will hold them. They are deleted, unless
/// an automatic copy needs them to learn which rows the publisher has removed.
pub async fn outdate_all(sql: &Sql, table_id: i32) -> Result<(), Failure> {
    let outdate = "
        WITH automatic AS (
            UPDATE walbraid.table_sync_writer SET outdated_lsn = coalesce((
                SELECT commit_lsn + 1 FROM walbraid.parked_writer WHERE table_id = $1
                ORDER BY commit_lsn DESC LIMIT 1), '0/0')
            WHERE id = $1 AND reason = 'out_of_sync' RETURNING id)
        DELETE FROM walbraid.parked_writer WHERE table_id = $1 AND NOT EXISTS (TABLE automatic)";
    sql.execute(outdate, &[&table_id]).await?;
    Ok(())
}

/// Stores an Avro schema under its fingerprint. Returns the OID of the view that takes the changes.
pub async fn add_definition(
    sql: &Sql,
    table_id: i32,
    definition: i64,
    avro: &str,
) -> Result<Oid, Failure> {
    let store = "WITH stored AS (INSERT INTO walbraid.parked_definitions_writer
                                 VALUES ($1, $2, $3) ON CONFLICT DO NOTHING)
                 SELECT 'walbraid.parked_writer'::regclass::oid";
    let row = sql
        .query_one(store, &[&table_id, &definition, &avro.as_bytes()])
        .await?;
    Ok(row.try_get(0)?)
}

/// The Avro schema with this fingerprint.
pub async fn read_definition(
    session: &Session,
    table_id: i32,
    definition: i64,
) -> Result<Option<String>, Failure> {
    let select = "SELECT avro FROM walbraid.parked_definitions_writer
                  WHERE table_id = $1 AND definition = $2";
    let rows = session.query(select, &[&table_id, &definition]).await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };
    Ok(Some(String::from_utf8_lossy(row.try_get(0)?).into_owned()))
}

/// The ids of the tables that may have changes. A lane stores a definition before it parks one.
pub async fn list_changed_tables(session: &Session) -> Result<HashSet<i32>, Failure> {
    let select = "SELECT DISTINCT table_id FROM walbraid.parked_definitions_writer";
    let rows = session.query(select, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The statement that deletes a unit's rows, which commit from `$3` on and below `$1`. It fails
/// unless they belong to `$4` transactions. With `has_origin`, it sets the commit time to `$2`.
///
/// It writes the marks that `walbraid.mark_at_commit` writes for a lane. The handover clears
/// those from before the snapshot, which is right only for an UPDATE that found no row.
///
/// With `is_catching_up`, it also fails once the copy has started again. An automatic copy keeps
/// its parked rows then, but they may no longer fit the table of this name.
pub fn compose_unit_end(
    encoding: &str,
    stream: &str,
    id: i32,
    table: &TableName,
    snapshot: Lsn,
    has_origin: bool,
    is_catching_up: bool,
) -> String {
    let guard = if is_catching_up {
        format!(
            "AND EXISTS (
                 SELECT FROM walbraid.table_sync_writer WHERE id = {id} AND state = 'catching_up')"
        )
    } else {
        String::new()
    };
    let stored = |name: &str| quote::literal(&escaped(encoding, name));
    let (schema, name) = (stored(&table.schema), stored(&table.name));
    let stream = quote::literal(stream);
    let set_time = if has_origin {
        ", pg_replication_origin_xact_setup('0/0', $2)"
    } else {
        ""
    };
    format!(
        "WITH applied AS (
             DELETE FROM walbraid.parked_writer
             WHERE table_id = {id} AND commit_lsn >= $3 AND commit_lsn < $1 {guard}
             RETURNING commit_lsn),
         marks AS (
             INSERT INTO walbraid.out_of_sync_writer AS m
                 (stream, table_schema, table_name, cause, subject, reason, seen_lsn)
             SELECT DISTINCT {stream}, {schema}, {name}, coalesce(cause, 'update_missing'), '',
                 walbraid.describe_note(cause),
                 CASE WHEN cause IS NULL THEN $1 - 1 ELSE greatest($1, '{snapshot}') END
             FROM string_to_table(current_setting('walbraid.missed_updates', true), ',') entry,
                 nullif(split_part(trim(entry), ' ', 2), '') cause
             WHERE entry <> ''
             ON CONFLICT (stream, table_schema, table_name, cause, subject) DO UPDATE
             SET repairing = false, seen_lsn = greatest(m.seen_lsn, excluded.seen_lsn))
         SELECT 1 / (count(DISTINCT commit_lsn) = $4)::int{set_time} FROM applied"
    )
}

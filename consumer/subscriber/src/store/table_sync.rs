//! `walbraid.table_sync`: one row for each table for which a copy was ever requested.
//!
//! A table without a row is ready. A new request gives the row a new `request`, so a statement that
//! names the old one changes nothing. None of the functions opens a transaction.

pub mod cause;
pub mod errors;
pub mod filled;
pub mod horizon;
mod progress;
pub mod steps;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, Type};
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

pub use self::progress::{Progress, count_requested, read, read_unready_progress};
use super::deferred::{HAS_BUILDS, WAITING_TABLES, has_due_sql};
use super::reports::HAS_REFRESHES;
use crate::database::catalog::Session;
use crate::database::encoding::{escaped, unescaped};
use crate::database::extensions::omit_scheduler_tables;

/// Why a table is copied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reason {
    /// The first copy. It is loaded directly into the table, which must be empty.
    Initial,
    /// A user's request. The rows are staged and then replaced in one transaction.
    Resync,
    /// Like [`Reason::Resync`], but it keeps the rows that the publisher has not removed.
    OutOfSync,
}

impl Reason {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Initial => "initial",
            Self::Resync => "resync",
            Self::OutOfSync => "out_of_sync",
        }
    }

    fn named(name: &str) -> Self {
        match name {
            "initial" => Self::Initial,
            "out_of_sync" => Self::OutOfSync,
            _ => Self::Resync,
        }
    }
}

/// The stage that a table's copy has reached.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum State {
    /// The copy has not started.
    Pending,
    /// Rows are being loaded.
    Copying,
    /// Deferred indexes are being built and parked changes applied.
    CatchingUp,
    /// The table is replicated normally.
    Ready,
}

impl State {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Copying => "copying",
            Self::CatchingUp => "catching_up",
            Self::Ready => "ready",
        }
    }

    fn named(name: &str) -> Self {
        match name {
            "copying" => Self::Copying,
            "catching_up" => Self::CatchingUp,
            "ready" => Self::Ready,
            _ => Self::Pending,
        }
    }
}

/// The row of a table that is not ready.
#[derive(Clone, Debug)]
pub struct CopyRow {
    pub id: i32,
    pub name: TableName,
    pub request: Uuid,
    pub reason: Reason,
    pub state: State,
    pub is_parked: bool,
    pub is_partial: bool,
    pub copy: Option<Uuid>,
    /// `None` in state `catching_up` if the copy was abandoned.
    pub snapshot_lsn: Option<Lsn>,
    pub failures: u32,
    /// Whether the table has parked changes.
    pub has_backlog: bool,
    /// Whether a deferred statement waits for the table's load.
    pub has_ddl: bool,
}

impl CopyRow {
    /// A statement that updates the row, unless a newer request has superseded it.
    fn update_sql(&self, assignments: &str) -> String {
        format!(
            "UPDATE walbraid.table_sync_writer SET {assignments} WHERE id = {} AND request = '{}'",
            self.id, self.request
        )
    }
}

/// The copy will repair the marks that exist now, because its snapshot is taken later. No lane
/// runs while a stream is being created, so its tables count as parked at once.
const REQUEST: &str = "
WITH requested AS (
    INSERT INTO walbraid.table_sync_writer AS t
        (stream, table_schema, table_name, reason, parked, relation)
    SELECT DISTINCT $1::text, s, n, $4::text,
        EXISTS (SELECT FROM walbraid.streams WHERE stream = $1 AND state = 'creating'),
        (SELECT oid FROM pg_class WHERE relname = n::name
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = s::name))
    FROM unnest($2::text[], $3::text[]) AS u (s, n)
    ON CONFLICT (stream, table_schema, table_name) DO UPDATE
    SET reason = excluded.reason, state = 'pending', request = excluded.request, copy = NULL,
        snapshot_lsn = NULL, rows = 0, bytes = 0, rows_total = NULL, requested_at = now(),
        started_at = NULL, finished_at = NULL, error = NULL, failures = 0,
        relation = excluded.relation
    WHERE excluded.reason = 'resync' OR excluded.reason = 'out_of_sync' AND t.state = 'ready'
    RETURNING stream, table_schema, table_name)
UPDATE walbraid.out_of_sync_writer SET repairing = true
WHERE (stream, table_schema, table_name) IN (TABLE requested)";

/// Requests a copy of each table. A resync supersedes a running copy. A first copy is requested
/// only once.
pub async fn request(
    sql: &Sql,
    stream: &str,
    tables: &[TableName],
    reason: Reason,
) -> Result<(), Failure> {
    let tables = omit_scheduler_tables(sql, tables.to_vec()).await?;
    let stored = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let schemas: Vec<String> = tables.iter().map(|table| stored(&table.schema)).collect();
    let names: Vec<String> = tables.iter().map(|table| stored(&table.name)).collect();
    sql.execute(REQUEST, &[&stream, &schemas, &names, &reason.name()])
        .await?;
    Ok(())
}

/// Those of the tables that have been requested before.
pub async fn list_requested(
    sql: &Sql,
    stream: &str,
    tables: &[TableName],
) -> Result<BTreeSet<TableName>, Failure> {
    let select = "SELECT table_schema, table_name
                  FROM unnest($2::text[], $3::text[]) u (table_schema, table_name)
                  JOIN walbraid.table_sync_writer USING (table_schema, table_name)
                  WHERE stream = $1";
    let stored = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let schemas = Vec::from_iter(tables.iter().map(|table| stored(&table.schema)));
    let names = Vec::from_iter(tables.iter().map(|table| stored(&table.name)));
    let rows = sql.query(select, &[&stream, &schemas, &names]).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

/// Deletes the stream's table states, parked changes and chunks. The lanes must be fenced.
pub async fn reset(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.table_sync_writer WHERE stream = $1";
    sql.execute(delete, &[&stream]).await?;
    Ok(())
}

/// The rows of the stream's tables that are not ready.
pub async fn read_unfinished(sql: &Sql, stream: &str) -> Result<Vec<CopyRow>, Failure> {
    let select = format!(
        "SELECT table_schema, table_name, id, request, reason, state, parked, partial, copy,
                snapshot_lsn, failures,
                (SELECT commit_lsn FROM walbraid.parked_writer WHERE table_id = t.id
                 ORDER BY commit_lsn DESC LIMIT 1) IS NOT NULL,
                ((table_schema, table_name) IN ({WAITING_TABLES})) IS TRUE
         FROM walbraid.table_sync_writer t WHERE stream = $1 AND state <> 'ready'"
    );
    let mut tables = Vec::new();
    for row in sql.query(&select, &[&stream]).await? {
        let snapshot_lsn: Option<PgLsn> = row.try_get(9)?;
        tables.push(CopyRow {
            name: table_name(sql, &row)?,
            id: row.try_get(2)?,
            request: row.try_get(3)?,
            reason: Reason::named(row.try_get(4)?),
            state: State::named(row.try_get(5)?),
            is_parked: row.try_get(6)?,
            is_partial: row.try_get(7)?,
            copy: row.try_get(8)?,
            snapshot_lsn: snapshot_lsn.map(|lsn| Lsn(lsn.into())),
            failures: row.try_get::<_, i32>(10)?.unsigned_abs(),
            has_backlog: row.try_get(11)?,
            has_ddl: row.try_get(12)?,
        });
    }
    Ok(tables)
}

/// The ids of the tables that are not ready, in one round trip.
pub async fn read_unready_ids(sql: &Sql, stream: &str) -> Result<HashMap<TableName, i32>, Failure> {
    let select = "SELECT table_schema, table_name, id FROM walbraid.table_sync_writer
                  WHERE stream = $1 AND state <> 'ready'";
    let mut ids = HashMap::new();
    for row in sql.query_typed(select, &[(&stream, Type::TEXT)]).await? {
        ids.insert(table_name(sql, &row)?, row.try_get(2)?);
    }
    Ok(ids)
}

/// The tables that are not ready, each with its row id if the copy is automatic.
pub async fn list_unready(
    session: &Session,
    stream: &str,
) -> Result<BTreeMap<TableName, Option<i32>>, Failure> {
    let select = "SELECT table_schema, table_name, CASE reason WHEN 'out_of_sync' THEN id END AS id
                  FROM walbraid.table_sync_writer WHERE stream = $1 AND state <> 'ready'";
    let mut tables = BTreeMap::new();
    for row in session.query(select, &[&stream]).await? {
        tables.insert(table_name(session, &row)?, row.try_get("id")?);
    }
    Ok(tables)
}

/// The tables that are not ready, for a role that may only read.
pub async fn read_unready(sql: &Sql, stream: &str) -> Result<BTreeSet<TableName>, Failure> {
    let select = "SELECT table_schema, table_name FROM walbraid.table_sync
                  WHERE stream = $1 AND state <> 'ready'";
    let rows = sql.query(select, &[&stream]).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

/// Records that the lanes park every table that is not ready. The lanes must be paused.
pub async fn park_unready(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.table_sync_writer SET parked = true
                  WHERE stream = $1 AND state <> 'ready' AND NOT parked";
    sql.execute(update, &[&stream]).await?;
    Ok(())
}

const COPIED: &str = "
SELECT table_schema, table_name FROM walbraid.table_sync_writer
WHERE stream <> $1 AND (state <> 'pending' AND started_at > $2
                        OR state = 'pending' AND horizon_request = request)";

/// The tables whose copy another stream began after `since`, or for which it has set a horizon.
pub async fn list_copied_by_others(
    sql: &Sql,
    stream: &str,
    since: SystemTime,
) -> Result<HashSet<TableName>, Failure> {
    let rows = sql.query(COPIED, &[&stream, &since]).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

/// The work that waits for a stream's loader and index builder.
#[derive(Clone, Copy, Debug)]
pub struct PendingWork {
    /// The number of tables that are not ready.
    pub copies: u32,
    /// Whether a loaded table is waiting for the lanes' progress.
    pub is_catching_up: bool,
    /// Whether a view awaits a refresh, or the lanes have reached a deferred statement other than
    /// an index build.
    pub has_ddl: bool,
    pub has_marks: bool,
    pub has_index_builds: bool,
}

/// A deferred statement that has failed counts only with `includes_failed`.
pub async fn read_work(
    sql: &Sql,
    stream: &str,
    includes_failed: bool,
) -> Result<PendingWork, Failure> {
    let has_due = has_due_sql();
    let select = format!(
        "SELECT bool_or(state = 'catching_up'), {has_due} OR {HAS_REFRESHES},
                EXISTS (SELECT FROM walbraid.out_of_sync_writer WHERE stream = $1), {HAS_BUILDS},
                count(*)::int4
         FROM walbraid.table_sync_writer WHERE stream = $1 AND state <> 'ready'"
    );
    let select = sql.prepare_once(&select).await?;
    let row = sql.query_one(&select, &[&stream, &includes_failed]).await?;
    let catches_up: Option<bool> = row.try_get(0)?;
    Ok(PendingWork {
        copies: row.try_get::<_, i32>(4)?.unsigned_abs(),
        is_catching_up: catches_up == Some(true),
        has_ddl: row.try_get(1)?,
        has_marks: row.try_get(2)?,
        has_index_builds: row.try_get(3)?,
    })
}

/// The stored table name in the first two columns of `row`.
pub fn table_name(sql: &Sql, row: &Row) -> Result<TableName, Failure> {
    let encoding = sql.server_encoding();
    Ok(TableName::new(
        unescaped(encoding, row.try_get(0)?),
        unescaped(encoding, row.try_get(1)?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_and_reasons_keep_their_stored_names() {
        let states = ["pending", "copying", "catching_up", "ready"];
        assert_eq!(states.map(|name| State::named(name).name()), states);
        assert!(states.map(State::named).is_sorted());
        let reasons = ["initial", "resync", "out_of_sync"];
        assert_eq!(reasons.map(|name| Reason::named(name).name()), reasons);
    }
}

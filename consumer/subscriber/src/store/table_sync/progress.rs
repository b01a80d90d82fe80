//! Reads the progress of table copies.

use std::time::{Duration, SystemTime};

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::{Reason, State, table_name};
use crate::store::schema;

/// The latest copy of one table.
#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// The table.
    pub table: TableName,
    /// Its state.
    pub state: State,
    /// Why it is copied.
    pub reason: Reason,
    /// Rows received.
    pub rows: u64,
    /// Their size in COPY text format.
    pub bytes: u64,
    /// The publisher's estimate of all rows; exact once they are loaded.
    pub rows_total: Option<u64>,
    /// The estimated time until all rows are received.
    pub time_left: Option<Duration>,
    /// The LSN of the copy's snapshot.
    pub snapshot_lsn: Option<Lsn>,
    /// When the copy was requested.
    pub requested_at: SystemTime,
    /// When the table became ready.
    pub finished_at: Option<SystemTime>,
    /// Why the last attempt failed. It contains no row values.
    pub error: Option<String>,
    /// The number of failed attempts.
    pub failures: u32,
    /// Whether the producer makes no further attempt until it is restarted.
    pub is_stopped: bool,
}

const SELECT: &str = "
SELECT table_schema, table_name, state, reason, rows, bytes, rows_total,
       CASE WHEN state = 'copying' AND rows > 0 AND rows_total >= rows
            THEN date_part('epoch', clock_timestamp() - started_at) * (rows_total - rows) / rows
       END,
       snapshot_lsn, requested_at, finished_at, error, failures,
       error IS NOT NULL AND stopped IS TRUE AS is_stopped
FROM walbraid.table_sync t WHERE stream = $1";

/// Every table for which a copy was ever requested, ordered by name.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<Progress>, Failure> {
    select(sql, stream, "true").await
}

/// Like [`read`], without the tables that are ready.
pub async fn read_unready_progress(sql: &Sql, stream: &str) -> Result<Vec<Progress>, Failure> {
    select(sql, stream, "state <> 'ready'").await
}

/// The number of tables for which a copy was ever requested.
pub async fn count_requested(sql: &Sql, stream: &str) -> Result<usize, Failure> {
    let select = "SELECT count(*) FROM walbraid.table_sync WHERE stream = $1";
    let count: i64 = sql.query_one(select, &[&stream]).await?.try_get(0)?;
    Ok(usize::try_from(count).unwrap_or_default())
}

async fn select(sql: &Sql, stream: &str, condition: &str) -> Result<Vec<Progress>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    let select = format!("{SELECT} AND {condition} ORDER BY 1, 2");
    let rows = sql.query(&select, &[&stream]).await?;
    rows.iter().map(|row| progress(sql, row)).collect()
}

fn progress(sql: &Sql, row: &Row) -> Result<Progress, Failure> {
    let rows = row.try_get::<_, i64>(4)?.unsigned_abs();
    let total: Option<i64> = row.try_get(6)?;
    let seconds: Option<f64> = row.try_get(7)?;
    let lsn: Option<PgLsn> = row.try_get(8)?;
    Ok(Progress {
        table: table_name(sql, row)?,
        state: State::named(row.try_get(2)?),
        reason: Reason::named(row.try_get(3)?),
        rows,
        bytes: row.try_get::<_, i64>(5)?.unsigned_abs(),
        rows_total: total.map(|total| total.unsigned_abs().max(rows)),
        time_left: seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()),
        snapshot_lsn: lsn.map(|lsn| Lsn(lsn.into())),
        requested_at: row.try_get(9)?,
        finished_at: row.try_get(10)?,
        error: row.try_get(11)?,
        failures: row.try_get::<_, i32>(12)?.unsigned_abs(),
        is_stopped: row.try_get("is_stopped")?,
    })
}

//! Reads the progress of table copies.

use std::time::{Duration, SystemTime};

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::encoding::unescaped;
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

use super::request::Reason;

/// The stage that a table's copy has reached.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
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

    pub(crate) fn named(name: &str) -> Self {
        match name {
            "copying" => Self::Copying,
            "catching_up" => Self::CatchingUp,
            "ready" => Self::Ready,
            _ => Self::Pending,
        }
    }
}

/// The latest copy of one table.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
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
}

const SELECT: &str = "
SELECT table_schema, table_name, state, reason, rows, bytes, rows_total,
       CASE WHEN state = 'copying' AND rows > 0 AND rows_total >= rows
            THEN date_part('epoch', clock_timestamp() - started_at) * (rows_total - rows) / rows
       END,
       snapshot_lsn, requested_at, finished_at, error, failures
FROM walbraid.table_sync WHERE stream = $1 ORDER BY 1, 2";

/// Every table for which a copy was ever requested, ordered by name.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<Progress>, Failure> {
    if !schema::supports(sql, SchemaFeature::TableSync).await? {
        return Ok(Vec::new());
    }
    let rows = sql.query(SELECT, &[&stream]).await?;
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
    })
}

/// The stored table name in the first two columns of `row`.
pub(crate) fn table_name(sql: &Sql, row: &Row) -> Result<TableName, Failure> {
    let encoding = sql.server_encoding();
    Ok(TableName::new(
        unescaped(encoding, row.try_get(0)?),
        unescaped(encoding, row.try_get(1)?),
    ))
}

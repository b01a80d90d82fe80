//! Reads the progress of table copies.

use std::time::{Duration, SystemTime};

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::error::stored_text::is_copy_stopped;
use walbraid_wire::Sql;

use super::{Reason, State, table_name};
use crate::store::schema::{self, SchemaFeature};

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

/// Versions 4 and 5 lack `stopped`. It is NULL as well if an older consumer stored the error.
const SELECT: &str = "
SELECT table_schema, table_name, state, reason, rows, bytes, rows_total,
       CASE WHEN state = 'copying' AND rows > 0 AND rows_total >= rows
            THEN date_part('epoch', clock_timestamp() - started_at) * (rows_total - rows) / rows
       END,
       snapshot_lsn, requested_at, finished_at, error, failures,
       CASE WHEN error IS NULL THEN NULL
            WHEN (to_jsonb(t) ->> 'stopped_request')::uuid = request
                 AND (to_jsonb(t) ->> 'stopped_failures')::integer = failures
            THEN (to_jsonb(t) ->> 'stopped')::boolean
       END
FROM walbraid.table_sync t WHERE stream = $1";

/// Every table for which a copy was ever requested, ordered by name.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<Progress>, Failure> {
    select(sql, stream, "true").await
}

/// Like [`read`], without the tables that are ready.
pub async fn read_unready_progress(sql: &Sql, stream: &str) -> Result<Vec<Progress>, Failure> {
    select(sql, stream, "state <> 'ready'").await
}

/// The number of tables for which a copy was ever requested. The schema must support copies.
pub async fn count_requested(sql: &Sql, stream: &str) -> Result<usize, Failure> {
    let select = "SELECT count(*) FROM walbraid.table_sync WHERE stream = $1";
    let count: i64 = sql.query_one(select, &[&stream]).await?.try_get(0)?;
    Ok(usize::try_from(count).unwrap_or_default())
}

async fn select(sql: &Sql, stream: &str, condition: &str) -> Result<Vec<Progress>, Failure> {
    if !schema::supports(sql, SchemaFeature::TableSync).await? {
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
        is_stopped: is_stopped(row.try_get(13)?, row.try_get(11)?),
    })
}

/// Only an error of release 0.3.0 or earlier is classified by its text.
fn is_stopped(stored: Option<bool>, error: Option<&str>) -> bool {
    error.is_some_and(|error| stored.unwrap_or_else(|| is_copy_stopped(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_decides_whether_a_copy_is_stopped_only_in_an_old_row() {
        let released = "bad bytes. The copy is stopped until the producer is restarted.";
        for (stored, error, expected) in [
            (Some(true), Some("reworded"), true),
            (Some(false), Some(released), false),
            (Some(true), None, false),
            (None, Some(released), true),
            (None, Some("permission denied"), false),
            (None, None, false),
        ] {
            assert_eq!(is_stopped(stored, error), expected, "{stored:?} {error:?}");
        }
    }
}

//! Stores the errors of copies.

use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use super::CopyRow;

/// Counts the error `$2`.
const COUNT_ERROR: &str = "error = $2, failures = failures + 1";

/// Stores the producer's error. `is_stopped` says that the producer makes no further attempt.
pub async fn fail(sql: &Sql, row: &CopyRow, error: &str, is_stopped: bool) -> Result<(), Failure> {
    let update = row.update_sql(&format!("stopped = $1, {COUNT_ERROR}"));
    sql.execute(&update, &[&is_stopped, &error]).await?;
    Ok(())
}

/// Stores an error that blocks every copy of the stream.
pub async fn fail_all(sql: &Sql, stream: &str, error: &str) -> Result<(), Failure> {
    let update = format!(
        "UPDATE walbraid.table_sync_writer SET stopped = false, {COUNT_ERROR}
         WHERE stream = $1 AND state <> 'ready'"
    );
    sql.execute(&update, &[&stream, &error]).await?;
    Ok(())
}

/// Discards the table's copy and stores `request` for the next attempt. A user's resync permits one
/// replacement of the rows, so a copy after that one counts as automatic. Without `error`, the
/// attempt does not count as a failure. Returns false if a newer request has superseded the copy.
pub async fn restart(
    sql: &Sql,
    row: &CopyRow,
    request: Uuid,
    error: Option<&str>,
) -> Result<bool, Failure> {
    let update = row.update_sql(
        "request = $1, state = 'pending', copy = NULL, snapshot_lsn = NULL, rows = 0, bytes = 0, \
         error = $2::text, failures = failures + ($2 IS NOT NULL)::int, \
         stopped = false, \
         reason = CASE WHEN state = 'catching_up' AND reason = 'resync' \
                       THEN 'out_of_sync' ELSE reason END",
    );
    Ok(sql.execute(&update, &[&request, &error]).await? > 0)
}

/// Whether the copy has been dropped or requested again since `row` was read.
pub async fn is_superseded(sql: &Sql, row: &CopyRow) -> Result<bool, Failure> {
    let select = "SELECT FROM walbraid.table_sync_writer WHERE id = $1 AND request = $2";
    let found = sql.query_opt(select, &[&row.id, &row.request]).await?;
    Ok(found.is_none())
}

//! The queries of `walbraid.streams` that tell who has filled a subscriber's tables.

use std::time::SystemTime;

use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

/// The other streams into this database that are set up, ordered by name.
pub async fn list_others(sql: &Sql, stream: &str) -> Result<Vec<String>, Failure> {
    let select =
        "SELECT stream FROM walbraid.streams WHERE stream <> $1 AND state = 'ready' ORDER BY 1";
    let rows = sql.query(select, &[&stream]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The server's time, and whether `setup --copy` has filled the stream's tables.
pub async fn read_own_copy(sql: &Sql, stream: &str) -> Result<(SystemTime, bool), Failure> {
    let select = "SELECT now(), copied_at IS NOT NULL FROM walbraid.streams WHERE stream = $1";
    let row = sql.query_one(select, &[&stream]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

/// Whether `setup --copy` has run for another stream after `since`.
pub async fn has_other_copy(sql: &Sql, stream: &str, since: SystemTime) -> Result<bool, Failure> {
    let select = "SELECT FROM walbraid.streams WHERE stream <> $1 AND copied_at > $2";
    Ok(!sql.query(select, &[&stream, &since]).await?.is_empty())
}

//! Makes the subscriber flush its WAL without using a replication origin.
//!
//! A synchronous commit flushes all WAL before it, but only if its transaction has written WAL.
//! Locking a row does that and, unlike an UPDATE, leaves no dead tuple. FOR KEY SHARE does not
//! block the other writers of the lane's row.

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;

/// Returns once every commit that returned before this call is on the subscriber's disk. Must run
/// outside a transaction block. Fails if the lane does not exist.
pub async fn flush_wal(client: &Client, stream: &str, lane: u32) -> Result<(), Failure> {
    commit_at_level(client, stream, lane, "local").await
}

/// Like [`flush_wal`], and also waits for the subscriber's synchronous standbys.
pub async fn flush_to_standbys(client: &Client, stream: &str, lane: u32) -> Result<(), Failure> {
    commit_at_level(client, stream, lane, "on").await
}

async fn commit_at_level(
    client: &Client,
    stream: &str,
    lane: u32,
    level: &str,
) -> Result<(), Failure> {
    let sql = "SELECT pg_catalog.set_config('synchronous_commit', $3, true) \
               FROM walbraid.lanes WHERE stream = $1 AND lane = $2 FOR KEY SHARE";
    let lane = i64::from(lane);
    let parameters = [
        (&stream as _, Type::TEXT),
        (&lane as _, Type::INT8),
        (&level as _, Type::TEXT),
    ];
    let locked = client.query_typed(sql, &parameters).await?;
    match locked.is_empty() {
        true => Err(Failure::Fenced),
        false => Ok(()),
    }
}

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
    let sql = "SELECT pg_catalog.set_config('synchronous_commit', 'local', true) \
               FROM walbraid.lanes WHERE stream = $1 AND lane = $2 FOR KEY SHARE";
    let lane = i64::from(lane);
    let locked = client
        .query_typed(sql, &[(&stream, Type::TEXT), (&lane, Type::INT8)])
        .await?;
    match locked.is_empty() {
        true => Err(Failure::Fenced),
        false => Ok(()),
    }
}

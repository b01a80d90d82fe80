//! The statements with which `resync --all` replaces the lanes of a stream.

use std::time::SystemTime;

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;

use crate::database::fence::LOCK_CLASS;

/// Whether the session's role may replace the lanes and update their stream.
pub async fn may_replace(client: &Client) -> Result<bool, Failure> {
    let select = "SELECT has_table_privilege('walbraid.streams', 'UPDATE')
                     AND has_table_privilege('walbraid.lanes', 'DELETE')";
    Ok(client.query_one(select, &[]).await?.try_get(0)?)
}

/// Takes the free locks of the lanes until the transaction ends. Returns true if it has them all.
pub async fn try_lock_all(client: &Client, stream: &str) -> Result<bool, Failure> {
    let lock = "SELECT count(*) FILTER (WHERE NOT pg_try_advisory_xact_lock($1, id)) = 0
                FROM walbraid.lanes WHERE stream = $2";
    Ok(client
        .query_one(lock, &[&LOCK_CLASS, &stream])
        .await?
        .try_get(0)?)
}

/// Deletes the lanes and their progress.
pub async fn delete_all(client: &Client, stream: &str) -> Result<(), Failure> {
    let delete = "WITH lanes AS (DELETE FROM walbraid.lanes WHERE stream = $1 RETURNING id)
                  DELETE FROM walbraid.progress WHERE lane_id IN (TABLE lanes)";
    client.execute(delete, &[&stream]).await?;
    Ok(())
}

/// When the stream was created, and the lowest id of its lanes. A recovery changes only the id.
pub async fn read_generation(
    client: &Client,
    stream: &str,
) -> Result<(Option<SystemTime>, Option<i32>), Failure> {
    let select = "SELECT min(s.created_at), min(l.id) FROM walbraid.streams s
                  JOIN walbraid.lanes l USING (stream) WHERE stream = $1";
    let row = client
        .query_typed_one(select, &[(&stream, Type::TEXT)])
        .await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

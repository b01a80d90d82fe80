//! The statements with which a lane makes its progress durable, and prunes `walbraid.progress`.

use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Error};
use walbraid_reader::error::Failure;

use crate::database::fence::Ownership;

/// Commits a write to the lane's row, and waits until the synchronous standbys have it.
pub async fn commit_synchronously(client: &Client, ownership: &Ownership) -> Result<(), Error> {
    let (lane_id, epoch) = (ownership.lane_id, ownership.epoch);
    let commit = format!(
        "BEGIN; SET LOCAL synchronous_commit = on; \
         UPDATE walbraid.lanes SET updated_at = pg_catalog.clock_timestamp() \
         WHERE id = {lane_id} AND epoch = {epoch}; COMMIT"
    );
    client.batch_execute(&commit).await
}

/// Deletes up to `rows_max` rows that are below their lane's LSN. Returns their number.
pub async fn delete_below(
    client: &Client,
    lane_ids: &[i32],
    lsns: &[PgLsn],
    rows_max: i64,
) -> Result<u64, Failure> {
    let delete = "DELETE FROM walbraid.progress WHERE ctid = ANY (ARRAY (
            SELECT ctid FROM walbraid.progress
            WHERE end_lsn < ($2::pg_lsn[])[array_position($1::int4[], lane_id)] LIMIT $3))
         AND end_lsn < ($2::pg_lsn[])[array_position($1::int4[], lane_id)]";
    Ok(client
        .execute(delete, &[&lane_ids, &lsns, &rows_max])
        .await?)
}

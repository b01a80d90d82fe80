//! Single queries of the `walbraid` schema for administrative commands.
//!
//! They are here so that the commands need not know the schema's tables and columns. Each function
//! runs one statement in the caller's session, changes no row and returns the server's error as is.

use std::collections::BTreeMap;

use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Error};
use walbraid_schemas::Lsn;

/// A lane's stored position. A field is `None` if nothing has been stored for it yet.
#[derive(Clone, Copy, Debug)]
pub struct StoredPosition {
    /// The end LSN of the newest applied transaction.
    pub applied_lsn: Option<Lsn>,
    /// The number of the claim under which that transaction was written to the topic.
    pub claim_number: Option<i64>,
    /// The LSN up to which the lane is known to have no further transaction.
    pub quiet_until_lsn: Option<Lsn>,
}

fn to_lsn(stored: PgLsn) -> Lsn {
    Lsn(stored.into())
}

/// The end LSN of the lane's newest transaction that is visible on the subscriber.
pub async fn applied_lsn(sql: &Client, stream: &str, lane: i32) -> Result<Option<Lsn>, Error> {
    let select = "
        SELECT max(p.end_lsn) FROM walbraid.progress p JOIN walbraid.lanes l ON l.id = p.lane_id
        WHERE l.stream = $1 AND l.lane = $2";
    let row = sql.query_one(select, &[&stream, &lane]).await?;
    Ok(row.get::<_, Option<PgLsn>>(0).map(to_lsn))
}

/// Like [`applied_lsn`], for every lane that has applied a transaction.
pub async fn applied_lsn_by_lane(sql: &Client, stream: &str) -> Result<BTreeMap<u32, Lsn>, Error> {
    let select = "
        SELECT l.lane, max(p.end_lsn)
        FROM walbraid.progress p JOIN walbraid.lanes l ON l.id = p.lane_id
        WHERE l.stream = $1 GROUP BY l.lane";
    let rows = sql.query(select, &[&stream]).await?;
    let positions = rows
        .iter()
        .map(|row| (row.get::<_, i32>(0).unsigned_abs(), to_lsn(row.get(1))));
    Ok(positions.collect())
}

/// Reads the lane's progress and its row from one snapshot. Fails if the lane does not exist.
pub async fn stored_position(
    sql: &Client,
    stream: &str,
    lane: i32,
) -> Result<StoredPosition, Error> {
    let select = "
        SELECT p.end_lsn, p.claim_offset, l.quiet_until_lsn
        FROM walbraid.lanes l LEFT JOIN walbraid.progress p ON p.lane_id = l.id
        WHERE l.stream = $1 AND l.lane = $2
        ORDER BY p.end_lsn DESC LIMIT 1";
    let row = sql.query_one(select, &[&stream, &lane]).await?;
    Ok(StoredPosition {
        applied_lsn: row.get::<_, Option<PgLsn>>(0).map(to_lsn),
        claim_number: row.get(1),
        quiet_until_lsn: row.get::<_, Option<PgLsn>>(2).map(to_lsn),
    })
}

/// The name and slot of another stream with the same slot, the same topic, or the same name in
/// another case. A stream with the same slot is preferred.
pub async fn similar_stream(
    sql: &Client,
    stream: &str,
    slot: &str,
    topic: &str,
) -> Result<Option<(String, String)>, Error> {
    let select = "
        SELECT stream, slot FROM walbraid.streams
        WHERE stream <> $1 AND (lower(stream) = lower($1) OR slot = $2 OR topic = $3)
        ORDER BY slot = $2 DESC, stream LIMIT 1";
    let row = sql.query_opt(select, &[&stream, &slot, &topic]).await?;
    Ok(row.map(|row| (row.get(0), row.get(1))))
}

/// Whether a prepared transaction of the stream still waits for its outcome.
pub async fn has_pending_prepared(sql: &Client, stream: &str) -> Result<bool, Error> {
    let select = "
        SELECT FROM walbraid.prepared p JOIN walbraid.lanes l ON l.id = p.lane_id
        WHERE l.stream = $1 AND p.commit_end_lsn IS NULL";
    Ok(sql.execute(select, &[&stream]).await? > 0)
}

/// Whether the session's role has the UPDATE privilege on `walbraid.lanes`.
pub async fn may_update_lanes(sql: &Client) -> Result<bool, Error> {
    let select = "SELECT WHERE has_table_privilege('walbraid.lanes', 'UPDATE')";
    Ok(sql.execute(select, &[]).await? > 0)
}

/// Fails with the server's own error if the session cannot update `walbraid.lanes`.
pub async fn require_lane_update(sql: &Client) -> Result<(), Error> {
    let update = "UPDATE walbraid.lanes SET lane = lane WHERE false";
    sql.execute(update, &[]).await.map(drop)
}

//! A stream's lanes on the subscriber: how many there are, their order, and what they may use.
//!
//! The member that has partition 0 decides the order and stores it in the row of lane 0. The other
//! members follow it, so members with different settings never compete for a lane.

use std::time::SystemTime;

use crate::config::LaneOrder;
use tokio_postgres::Client;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Lsn, Stop, StopKind};

/// Anchors use no slot.
const READ: &str = "
SELECT l.id, l.updated_at, l.lane_order,
       (SELECT max(lane) + 1 FROM walbraid.lanes WHERE stream = $1),
       EXISTS (SELECT FROM walbraid.lanes n JOIN walbraid.progress p ON p.lane_id = n.id
               WHERE n.stream = $1 AND n.epoch = 0 AND l.epoch > 0),
       coalesce(pg_catalog.current_setting('max_active_replication_origins', true),
                pg_catalog.current_setting('max_replication_slots'))::int4
       - (SELECT count(*)::int4 FROM pg_catalog.pg_replication_origin
          WHERE roname !~ '^walbraid_(.*_anchor$|[0-9]+_left:)'
            AND NOT pg_catalog.starts_with(roname, 'walbraid_' || d.oid || '_' || $1 || '_')),
       pg_catalog.current_setting('max_connections')::int4
FROM walbraid.lanes l, pg_catalog.pg_database d
WHERE l.stream = $1 AND l.lane = 0 AND d.datname = pg_catalog.current_database()";

/// What the subscriber knows about a stream's lanes.
#[derive(Clone, Copy, Debug)]
pub struct StoredLayout {
    /// The row id of lane 0, under which prepared transactions are stored.
    pub leader_id: i32,
    /// When that row was last written.
    pub leader_seen: SystemTime,
    pub order: LaneOrder,
    pub lane_count: u32,
    /// Whether lanes were added that no member has taken yet.
    pub has_new_lanes: bool,
    /// The replication origins that other streams and subscriptions leave for this stream.
    pub origins: usize,
    pub max_connections: usize,
}

/// Reads the layout of a stream that is set up.
pub async fn read(client: &Client, stream: &str) -> Result<StoredLayout, Failure> {
    let Some(row) = client
        .query_typed_opt(READ, &[(&stream, Type::TEXT)])
        .await?
    else {
        let message = format!("lane 0 of stream \"{stream}\" is not set up on the subscriber");
        let stop = Stop::new(StopKind::NotSetUp, message).hint("Run walbraid setup.");
        return Err(Failure::Definite(stop));
    };
    let order: Option<&str> = row.try_get(2)?;
    Ok(StoredLayout {
        leader_id: row.try_get(0)?,
        leader_seen: row.try_get(1)?,
        order: order.and_then(LaneOrder::from_name).unwrap_or_default(),
        lane_count: row.try_get::<_, i32>(3)?.unsigned_abs(),
        has_new_lanes: row.try_get(4)?,
        origins: row.try_get::<_, i32>(5)?.try_into().unwrap_or_default(),
        max_connections: row.try_get::<_, i32>(6)?.try_into().unwrap_or_default(),
    })
}

/// Stores the order in force. The caller owns lane 0.
pub async fn set_order(client: &Client, leader_id: i32, order: LaneOrder) -> Result<(), Failure> {
    let sql = "UPDATE walbraid.lanes SET lane_order = $2 WHERE id = $1";
    client.execute(sql, &[&leader_id, &order.name()]).await?;
    Ok(())
}

/// Adds the lanes below `lane_count` that do not exist yet. They start at `since`.
pub async fn add_lanes(
    client: &Client,
    stream: &str,
    lane_count: u32,
    since: Lsn,
) -> Result<(), Failure> {
    let sql = "WITH added AS (
                   INSERT INTO walbraid.lanes_writer (stream, lane)
                   SELECT $1::text, pg_catalog.generate_series(1, $2::int4 - 1)
                   ON CONFLICT DO NOTHING RETURNING id)
               INSERT INTO walbraid.progress (lane_id, end_lsn, claim_offset)
               SELECT id, $3::pg_lsn, $4::int8 FROM added";
    let (count, start) = (lane_count.cast_signed(), PgLsn::from(since.0));
    if client
        .execute(sql, &[&stream, &count, &start, &NO_CLAIM])
        .await?
        > 0
    {
        tracing::info!(
            event = "lane_count_changed", stream, %since,
            "the stream now has {lane_count} lanes"
        );
    }
    Ok(())
}

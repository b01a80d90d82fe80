//! The positions of the lanes and of the other nodes in a two-way setup.

use std::time::SystemTime;

use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Error, Row};
use walbraid_reader::error::Failure;

/// For each incoming stream: how far this node has applied it, how far its publisher has applied
/// this node, and how far the publisher of stream `$1` has applied its publisher. The last column
/// advances while the stream works off changes from before `$2`. Nodes that were cloned from one
/// backup share a name, so this node is also recognized by its slots.
const POSITIONS: &str = "
WITH reports AS (
    SELECT stream, f.node, f.lsn, f.node = walbraid.node_of(NULL) AND f.slot IN (
        SELECT slot_name::text FROM pg_replication_slots WHERE database = current_database()
    ) AS is_local
    FROM walbraid.tracking_writer,
        jsonb_to_recordset(feedback) f (node text, slot text, lsn pg_lsn))
SELECT s.stream,
    (SELECT min(greatest(flushed_lsn, quiet_until_lsn, s.start_lsn)) FROM walbraid.lanes
     WHERE stream = s.stream),
    (SELECT min(lsn) FROM reports WHERE stream = s.stream AND is_local),
    (SELECT min(lsn) FROM reports
     WHERE stream = $1 AND NOT is_local AND node = walbraid.node_of(s.stream)),
    walbraid.node_of(s.stream) = walbraid.node_of($1),
    (SELECT max(flushed_lsn) FROM walbraid.lanes
     WHERE stream = s.stream AND applied_commit_time < $2)
FROM walbraid.streams s JOIN walbraid.tracking_writer USING (stream) ORDER BY 1";

/// The streams that read one of the slots `$2` of node `$1`.
const OPPOSITE: &str = "
SELECT DISTINCT stream FROM walbraid.lanes JOIN walbraid.streams USING (stream)
WHERE publisher_system_identifier || '/' || publisher_database = $1 AND slot = ANY ($2)";

/// The positions of one incoming stream, compared with the stream that was asked for.
pub struct PeerPositions {
    pub stream: String,
    /// How far this node has applied it.
    pub here: Option<PgLsn>,
    /// How far its publisher has applied this node.
    pub of_this_node: Option<PgLsn>,
    /// How far the other stream's publisher has applied its publisher.
    pub at_publisher: Option<PgLsn>,
    /// Whether the two streams have the same publisher.
    pub has_same_publisher: bool,
    /// Advances while it works off changes from before the wait.
    pub backlog: Option<PgLsn>,
}

/// The positions of every incoming stream, for a wait on `stream` that began at `began_at`.
pub async fn read_positions(
    client: &Client,
    stream: &str,
    began_at: SystemTime,
) -> Result<Vec<PeerPositions>, Failure> {
    let rows = client.query(POSITIONS, &[&stream, &began_at]).await?;
    rows.iter().map(read_row).collect()
}

fn read_row(row: &Row) -> Result<PeerPositions, Failure> {
    Ok(PeerPositions {
        stream: row.try_get(0)?,
        here: row.try_get(1)?,
        of_this_node: row.try_get(2)?,
        at_publisher: row.try_get(3)?,
        has_same_publisher: row.try_get::<_, Option<bool>>(4)? == Some(true),
        backlog: row.try_get(5)?,
    })
}

/// The streams of this database that read one of these slots of `node`.
pub async fn find_streams_from(
    client: &Client,
    node: &str,
    slots: &[String],
) -> Result<Vec<String>, Error> {
    let rows = client.query(OPPOSITE, &[&node, &slots]).await?;
    rows.iter().map(|row| row.try_get(0)).collect()
}

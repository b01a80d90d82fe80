//! `walbraid.tracking`: one row for each stream whose tables have their deletes tracked.

pub mod feedback;
pub mod versions;

use std::time::SystemTime;

use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use super::schema;

/// Whether any stream leaves this database.
pub const HAS_SLOT: &str = "EXISTS (
    SELECT FROM pg_replication_slots WHERE database = current_database() AND NOT temporary)";

/// The other two-way streams into this database.
pub async fn peer_streams(sql: &Sql, stream: &str) -> Result<Vec<String>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    let select = "SELECT stream FROM walbraid.tracking_writer
                  WHERE stream <> $1 AND feedback_slots <> '{}' ORDER BY 1";
    let rows = sql.query(select, &[&stream]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The slots through which this database's changes reach its two-way peers.
pub async fn list_feedback_slots(sql: &Sql) -> Result<Vec<String>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    let select = "SELECT unnest(feedback_slots) AS slot FROM walbraid.tracking_writer";
    let rows = sql.query(select, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get("slot")?)).collect()
}

/// The streams that leave and enter this database at one moment.
#[derive(Clone, Copy, Debug)]
pub struct StreamTopology {
    /// The server's time.
    pub time: SystemTime,
    /// Whether any stream leaves this database.
    pub has_slot: bool,
    /// Whether a node other than the stream's publisher may replicate both ways with this one.
    pub has_peers: bool,
}

/// The topology as `stream` sees it.
pub async fn read_topology(sql: &Sql, stream: &str) -> Result<StreamTopology, Failure> {
    let select = format!(
        "SELECT clock_timestamp(), {HAS_SLOT}, EXISTS (
             SELECT FROM walbraid.tracking_writer
             WHERE stream <> $1 AND (feedback_slots <> '{{}}' OR {HAS_SLOT}))"
    );
    let found = sql.query_one(&select, &[&stream]).await?;
    Ok(StreamTopology {
        time: found.try_get(0)?,
        has_slot: found.try_get(1)?,
        has_peers: found.try_get(2)?,
    })
}

/// When the stream was set up, in microseconds since 1970. `None` unless the database had by then
/// applied another stream that tracks deletes.
pub(crate) async fn read_join_time(sql: &Sql, stream: &str) -> Result<Option<i64>, Failure> {
    let select = "SELECT (extract(epoch FROM joined_at) * 1000000)::int8 FROM walbraid.streams
                  WHERE stream = $1 AND joined_at IS NOT NULL";
    let rows = sql.query_typed(select, &[(&stream, Type::TEXT)]).await?;
    Ok(rows.first().map(|row| row.try_get(0)).transpose()?)
}

//! Guards the order in which a node joins a mesh: all streams into it exist before it is copied.
//!
//! A stream holds only the changes after its slot was created. If a member's stream is set up after
//! the copy, the member's changes between the two reach the new node through neither.

use std::time::SystemTime;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::out_of_sync::{self, Mark};
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

use super::progress::table_name;

/// When the database became a subscriber. No row if it is none. Any role can read this.
const MEMBER_SINCE: &str = "
SELECT coalesce(CASE WHEN current_setting('track_commit_timestamp')::boolean
                     THEN pg_xact_commit_timestamp(t.xmin) END, 'epoch')
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
WHERE n.nspname = 'walbraid' AND t.typname = 'streams'";

const COPIED: &str = "
SELECT table_schema, table_name FROM walbraid.table_sync_writer
WHERE stream <> $1 AND (state <> 'pending' AND started_at > $2
                        OR state = 'pending' AND horizon_request = request)";

/// The other two-way streams into this database.
pub async fn peer_streams(subscriber: &Sql, stream: &str) -> Result<Vec<String>, Failure> {
    if !schema::supports(subscriber, SchemaFeature::Conflicts).await? {
        return Ok(Vec::new());
    }
    let select = "SELECT stream FROM walbraid.tracking_writer
                  WHERE stream <> $1 AND feedback_slots <> '{}' ORDER BY 1";
    let rows = subscriber.query(select, &[&stream]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Marks those of a new two-way stream's `tables` that another stream has copied while the
/// publisher was already a node. Returns them.
pub async fn mark_copied_earlier(
    publisher: &Sql,
    subscriber: &Sql,
    stream: &str,
    mut tables: Vec<TableName>,
) -> Result<Vec<TableName>, Failure> {
    let Some(member) = publisher.query_opt(MEMBER_SINCE, &[]).await? else {
        return Ok(Vec::new());
    };
    let since: SystemTime = member.try_get(0)?;
    let own_command = "SELECT FROM walbraid.streams WHERE stream <> $1 AND copied_at > $2";
    let copied_whole = subscriber.query(own_command, &[&stream, &since]).await?;
    if copied_whole.is_empty() {
        let rows = subscriber.query(COPIED, &[&stream, &since]).await?;
        let copied = rows.iter().map(|row| table_name(subscriber, row));
        let copied: std::collections::HashSet<_> = copied.collect::<Result<_, _>>()?;
        tables.retain(|table| copied.contains(table));
    }
    for table in &tables {
        let reason = "it was copied from another node before this stream was set up, so it may \
                      lack this publisher's changes in between";
        out_of_sync::insert(
            subscriber,
            stream,
            &Mark::new(table.clone(), "joined", reason),
        )
        .await?;
    }
    Ok(tables)
}

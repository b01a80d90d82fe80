//! Guards the order in which a node joins a mesh: all streams into it exist before it is copied.
//!
//! A stream holds only the changes after its slot was created. If a member's stream is set up after
//! the copy, the member's changes between the two reach the new node through neither.

use std::time::SystemTime;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::{streams, table_sync};
use walbraid_wire::Sql;

/// When the database became a subscriber. No row if it is none. Any role can read this.
const MEMBER_SINCE: &str = "
SELECT coalesce(CASE WHEN current_setting('track_commit_timestamp')::boolean
                     THEN pg_xact_commit_timestamp(t.xmin) END, 'epoch')
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
WHERE n.nspname = 'walbraid' AND t.typname = 'streams'";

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
    if !streams::copies::has_other_copy(subscriber, stream, since).await? {
        let copied = table_sync::list_copied_by_others(subscriber, stream, since).await?;
        tables.retain(|table| copied.contains(table));
    }
    for table in &tables {
        let reason = "it was copied from another node before this stream was set up, so it may \
                      lack this publisher's changes in between";
        marks::insert(
            subscriber,
            stream,
            &Mark::with_cause(table.clone(), MarkCause::Joined, reason),
        )
        .await?;
    }
    Ok(tables)
}

//! Marks the tables of a mesh's node that may have missed a departed node's last writes.
//!
//! Nodes do not forward each other's changes. If a stream is removed before it has drained, another
//! node may have received what this one never will.

use std::collections::{BTreeSet, HashSet};

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_wire::Sql;

use crate::table_sync::peer_streams;

/// Marks the tables of a two-way `stream` that is being removed and may not have drained, for each
/// other two-way stream that has them. Returns them.
pub async fn mark_undrained(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<BTreeSet<TableName>, Failure> {
    let mut marked = BTreeSet::new();
    if !replication.is_two_way() {
        return Ok(marked);
    }
    let own = marks::published_tables(sql, stream).await?;
    let own: Option<HashSet<TableName>> = own.map(HashSet::from_iter);
    let reason = format!(
        "stream \"{stream}\" was removed before it was known to have drained, so the other nodes \
         may have more of its changes"
    );
    for peer in peer_streams(sql, stream).await? {
        let tables = marks::published_tables(sql, &peer).await?;
        for table in BTreeSet::from_iter(tables.into_iter().flatten()) {
            if own.as_ref().is_none_or(|own| own.contains(&table))
                && !replication.excludes(&table.schema, &table.name)
            {
                let mark = Mark::with_cause(table.clone(), MarkCause::Undrained, reason.as_str());
                marks::insert(sql, &peer, &mark).await?;
                marked.insert(table);
            }
        }
    }
    Ok(marked)
}

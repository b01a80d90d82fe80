//! Reads and ends the deferred statements that build an index beside the stream.

use walbraid_catalog::IndexBuild;
use walbraid_reader::error::Failure;
pub use walbraid_subscriber::store::deferred::builds::cancel_all;
pub(crate) use walbraid_subscriber::store::deferred::builds::interrupt_all;
pub(crate) use walbraid_subscriber::store::deferred::builds::{claim, interrupt, take_over};
use walbraid_subscriber::store::deferred::{self, builds};
use walbraid_subscriber::store::table_sync::read_unready;
use walbraid_wire::Sql;

use super::deferred::{describe_build, read_statement};

/// An index that the subscriber has yet to build.
#[derive(Clone, Debug)]
pub struct PendingIndex {
    /// Its id in `walbraid.deferred_ddl`.
    pub id: i32,
    /// The index.
    pub build: IndexBuild,
    /// False while its table is being copied.
    pub is_due: bool,
    /// The subscriber's process that is building it.
    pub pid: Option<i32>,
}

/// The stream's pending indexes, in the order of their creation on the publisher. The subscriber's
/// schema must support table copies.
pub async fn read_pending_indexes(sql: &Sql, stream: &str) -> Result<Vec<PendingIndex>, Failure> {
    let rows = builds::read(sql, stream).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let (unready, pids) =
        tokio::try_join!(read_unready(sql, stream), builds::read_pids(sql, stream))?;
    let mut all = Vec::new();
    for row in rows {
        let Some(build) = read_statement(&row).build else {
            continue;
        };
        let is_due = build.target.iter().all(|table| !unready.contains(table));
        all.push(PendingIndex {
            id: row.id,
            build,
            is_due,
            pid: pids.get(&row.id).copied(),
        });
    }
    Ok(all)
}

/// Stores a new build.
pub(crate) async fn insert(sql: &Sql, stream: &str, build: &IndexBuild) -> Result<(), Failure> {
    let row = (None, build.blocking_sql(), describe_build(build));
    deferred::insert_all(sql, stream, &[row]).await
}

/// Stores the build again. Returns false if it has ended meanwhile.
pub(crate) async fn update(sql: &Sql, pending: &PendingIndex) -> Result<bool, Failure> {
    let build = &pending.build;
    builds::update(
        sql,
        pending.id,
        &build.blocking_sql(),
        &describe_build(build),
    )
    .await
}

/// Deletes the statement, and returns its build if it was still there.
pub(crate) async fn remove(sql: &Sql, id: i32) -> Result<Option<IndexBuild>, Failure> {
    let row = deferred::delete(sql, id).await?;
    Ok(row.and_then(|row| read_statement(&row).build))
}

//! Reads and ends the deferred statements that build an index beside the stream.
//!
//! The session that runs such a statement holds an advisory lock on its id exclusively. A
//! transaction that takes the statement over holds the lock in shared mode.

use std::collections::{BTreeSet, HashMap};

use walbraid_catalog::{DeferredStatement, IndexBuild};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::quote::literal;
use walbraid_wire::Sql;

use super::gate::lock_requests;
use super::progress::table_name;

/// The first half of a build's lock ("walx"). The second is the id of its statement.
const BUILD_CLASS: i32 = 0x7761_6c78;

/// A condition: the deferred statement is an index build.
pub(super) fn is_build_sql() -> String {
    let prefix = literal(IndexBuild::STORED_PREFIX);
    format!("starts_with(statement, {prefix})")
}

/// A FROM clause for the other sessions that run one of the statements whose ids `ids` selects.
fn builders_sql(ids: &str) -> String {
    let requests = lock_requests(BUILD_CLASS, format!("ANY ({ids})"));
    format!("{requests} AND granted AND mode = 'ExclusiveLock'")
}

/// An index that the subscriber has yet to build.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    let select = format!(
        "SELECT id, statement FROM walbraid.deferred_ddl WHERE stream = {} AND {} ORDER BY id",
        literal(stream),
        is_build_sql()
    );
    let rows = sql.query_typed(&select, &[]).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let (unready, pids) = tokio::try_join!(read_unready(sql, stream), read_pids(sql, stream))?;
    let mut all = Vec::new();
    for row in rows {
        let id = row.try_get(0)?;
        let Some(build) = DeferredStatement::decode(row.try_get(1)?).build else {
            continue;
        };
        let is_due = build.target.iter().all(|table| !unready.contains(table));
        all.push(PendingIndex {
            id,
            build,
            is_due,
            pid: pids.get(&id).copied(),
        });
    }
    Ok(all)
}

async fn read_unready(sql: &Sql, stream: &str) -> Result<BTreeSet<TableName>, Failure> {
    let select = "SELECT table_schema, table_name FROM walbraid.table_sync
                  WHERE stream = $1 AND state <> 'ready'";
    let rows = sql.query(select, &[&stream]).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

async fn read_pids(sql: &Sql, stream: &str) -> Result<HashMap<i32, i32>, Failure> {
    let builders = builders_sql("SELECT id FROM walbraid.deferred_ddl WHERE stream = $1");
    let select = format!("SELECT objid::int4, pid FROM {builders}");
    let mut pids = HashMap::new();
    for row in sql.query(&select, &[&stream]).await? {
        pids.insert(row.try_get(0)?, row.try_get(1)?);
    }
    Ok(pids)
}

/// Makes the session the builder of this statement. False if it is another's, or gone.
pub(crate) async fn claim(sql: &Sql, id: i32) -> Result<bool, Failure> {
    let lock = format!("SELECT WHERE pg_try_advisory_lock({BUILD_CLASS}, {id})");
    let select =
        format!("SELECT FROM walbraid.deferred_ddl_writer WHERE id = {id} FOR UPDATE SKIP LOCKED");
    Ok(!sql.query_typed(&lock, &[]).await?.is_empty()
        && !sql.query_typed(&select, &[]).await?.is_empty())
}

/// Terminates the builder of this statement, which leaves an invalid index.
pub(crate) async fn interrupt(sql: &Sql, id: i32) -> Result<(), Failure> {
    let builders = builders_sql(&format!("SELECT {id}"));
    let terminate = format!("SELECT pg_terminate_backend(pid) FROM {builders}");
    Ok(sql.batch_execute(&terminate).await?)
}

/// Terminates the stream's builders, and waits until they have released their replication origin.
pub async fn interrupt_all(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let builders = builders_sql("SELECT id FROM walbraid.deferred_ddl WHERE stream = $1");
    let terminate = format!("SELECT pg_terminate_backend(pid, 5000) FROM {builders}");
    sql.execute(&terminate, &[&stream]).await?;
    Ok(())
}

/// Deletes the stream's builds and ends their sessions, for a caller that replaces the schema.
pub async fn cancel_all(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let (builders, is_build) = (builders_sql("SELECT id FROM gone"), is_build_sql());
    let delete = format!(
        "WITH gone AS (
             DELETE FROM walbraid.deferred_ddl_writer WHERE stream = $1 AND {is_build} RETURNING id)
         SELECT pg_terminate_backend(pid, 5000) FROM {builders}"
    );
    sql.execute(&delete, &[&stream]).await?;
    Ok(())
}

/// Interrupts the build, and prevents another until the caller's transaction ends.
pub(crate) async fn take_over(sql: &Sql, id: i32) -> Result<(), Failure> {
    interrupt(sql, id).await?;
    let lock = format!("SELECT pg_advisory_xact_lock_shared({BUILD_CLASS}, {id})");
    Ok(sql.batch_execute(&lock).await?)
}

/// Stores the build again. Returns false if it has ended meanwhile.
pub(crate) async fn update(sql: &Sql, pending: &PendingIndex) -> Result<bool, Failure> {
    let update = "UPDATE walbraid.deferred_ddl_writer SET statement = $2 WHERE id = $1";
    let statement = pending.build.encode();
    Ok(sql.execute(update, &[&pending.id, &statement]).await? > 0)
}

/// Deletes the statement, and returns its build if it was still there.
pub(crate) async fn remove(sql: &Sql, id: i32) -> Result<Option<IndexBuild>, Failure> {
    let delete = "DELETE FROM walbraid.deferred_ddl_writer WHERE id = $1 RETURNING statement";
    let Some(row) = sql.query_opt(delete, &[&id]).await? else {
        return Ok(None);
    };
    Ok(DeferredStatement::decode(row.try_get(0)?).build)
}

//! The deferred statements that build an index beside the stream, and the sessions that run them.
//!
//! The session that runs such a statement holds an advisory lock on its id exclusively. A
//! transaction that takes the statement over holds the lock in shared mode.

use std::collections::HashMap;

use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use super::{DeferredFacts, DeferredRow, FACT_COLUMNS, IS_BUILD, facts_sql, select, select_sql};
use crate::database::locks::lock_requests;

/// The first half of a build's lock ("walx"). The second is the id of its statement.
const BUILD_CLASS: i32 = 0x7761_6c78;

const STREAM_IDS: &str = "SELECT id FROM walbraid.deferred_ddl WHERE stream = $1";

/// A FROM clause for the other sessions that run one of the statements whose ids `ids` selects.
fn builders_sql(ids: &str) -> String {
    let requests = lock_requests(BUILD_CLASS, format!("ANY ({ids})"));
    format!("{requests} AND granted AND mode = 'ExclusiveLock'")
}

/// The stream's builds, in order.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<DeferredRow>, Failure> {
    let query = select_sql("deferred_ddl", IS_BUILD, "ALL");
    select(sql, &query, &[(&stream, Type::TEXT)]).await
}

/// The subscriber's process for the id of each build that is running.
pub async fn read_pids(sql: &Sql, stream: &str) -> Result<HashMap<i32, i32>, Failure> {
    let select = format!("SELECT objid::int4, pid FROM {}", builders_sql(STREAM_IDS));
    let mut pids = HashMap::new();
    for row in sql.query(&select, &[&stream]).await? {
        pids.insert(row.try_get(0)?, row.try_get(1)?);
    }
    Ok(pids)
}

/// Makes the session the builder of this statement. False if it is another's, or gone.
pub async fn claim(sql: &Sql, id: i32) -> Result<bool, Failure> {
    let lock = format!("SELECT WHERE pg_try_advisory_lock({BUILD_CLASS}, {id})");
    let select =
        format!("SELECT FROM walbraid.deferred_ddl_writer WHERE id = {id} FOR UPDATE SKIP LOCKED");
    Ok(!sql.query_typed(&lock, &[]).await?.is_empty()
        && !sql.query_typed(&select, &[]).await?.is_empty())
}

/// Terminates the builder of this statement, which leaves an invalid index.
pub async fn interrupt(sql: &Sql, id: i32) -> Result<(), Failure> {
    let builders = builders_sql(&format!("SELECT {id}"));
    let terminate = format!("SELECT pg_terminate_backend(pid) FROM {builders}");
    Ok(sql.batch_execute(&terminate).await?)
}

/// Terminates the stream's builders, and waits until they have released their replication origin.
pub async fn interrupt_all(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let builders = builders_sql(STREAM_IDS);
    let terminate = format!("SELECT pg_terminate_backend(pid, 5000) FROM {builders}");
    sql.execute(&terminate, &[&stream]).await?;
    Ok(())
}

/// Deletes the stream's builds and ends their sessions, for a caller that replaces the schema.
pub async fn cancel_all(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let builders = builders_sql("SELECT id FROM gone");
    let delete = format!(
        "WITH gone AS (
             DELETE FROM walbraid.deferred_ddl_writer d WHERE stream = $1 AND {IS_BUILD}
             RETURNING id)
         SELECT pg_terminate_backend(pid, 5000) FROM {builders}"
    );
    sql.execute(&delete, &[&stream]).await?;
    Ok(())
}

/// Interrupts the build, and prevents another until the caller's transaction ends.
pub async fn take_over(sql: &Sql, id: i32) -> Result<(), Failure> {
    interrupt(sql, id).await?;
    let lock = format!("SELECT pg_advisory_xact_lock_shared({BUILD_CLASS}, {id})");
    Ok(sql.batch_execute(&lock).await?)
}

/// Stores the build again. Returns false if it has ended meanwhile.
pub async fn update(
    sql: &Sql,
    id: i32,
    statement: &str,
    facts: &DeferredFacts,
) -> Result<bool, Failure> {
    let update = format!(
        "UPDATE walbraid.deferred_ddl_writer
         SET statement = $2, ({FACT_COLUMNS}) = (SELECT {FACT_COLUMNS} FROM {}) WHERE id = $1",
        facts_sql("$3")
    );
    let facts = serde_json::json!(facts).to_string();
    Ok(sql.execute(&update, &[&id, &statement, &facts]).await? > 0)
}

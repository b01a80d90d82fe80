//! Creates the triggers that track deletes, beside the applications that write to the subscriber.
//!
//! Each table gets them in a transaction of its own. Its writers queue behind that transaction's
//! lock request, so the request gives way quickly and is repeated.

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::{Stop, Table};
use walbraid_subscriber::config::Rules;
use walbraid_subscriber::conflicts;
use walbraid_subscriber::inspect::Published;

use crate::config::Config;
use crate::servers::published::read_published;
use crate::servers::script::locks::LockRetry;
use crate::servers::session::{self, Session};

const LOCK_TIMEOUT_MS: u32 = 300;

/// Those of the named tables and their partitions that lack triggers, and that autovacuum may hold.
const VACUUMED_TABLES: &str = "
SELECT DISTINCT relation::regclass::text
FROM unnest($1::text[], $2::text[]) t (schema, name)
JOIN pg_namespace n ON nspname = t.schema::name
JOIN pg_class c ON (relnamespace, relname) = (n.oid, t.name::name)
JOIN pg_locks ON c.oid IN (relation, pg_partition_root(relation))
JOIN pg_database d ON d.oid = database AND datname = current_database()
WHERE mode = 'ShareUpdateExclusiveLock' AND has_table_privilege(relation, 'UPDATE, DELETE')
    AND walbraid.missing_triggers(c.oid) IS NOT NULL";

/// Starts to track deletes if that is configured. Returns whether it created any triggers.
pub(super) async fn track_deletes(config: &Config) -> Result<bool, Stop> {
    let options = &config.consumer.replication;
    if !options.conflicts.any(Rules::tracks_deletes) {
        return Ok(false);
    }
    // The subscriber's list of published tables is only as new as its stream.
    let publisher = session::publisher(config, "walbraid setup").await?;
    let published = read_published(config, &publisher).await?;
    let tables = Vec::from_iter(published.iter().map(Published::table));
    let subscriber = session::subscriber(config, "walbraid setup").await?;
    let limit = format!("SET lock_timeout = {LOCK_TIMEOUT_MS}");
    subscriber.run(&limit).await?;
    let retry = LockRetry::start();
    loop {
        match conflicts::track_deletes_of(&subscriber, &config.stream, options, &tables).await {
            Err(failure) if retry.permits(&failure) => {}
            tracked => return Ok(tracked? > 0),
        }
        retry.pause().await;
        let interrupted = interrupt_autovacuum(&subscriber, &tables).await;
        match interrupted.map_err(Failure::from) {
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => {}
            other => other?,
        }
    }
}

/// Autovacuum yields only to a request that has waited for `deadlock_timeout`. These requests block
/// no reader or writer.
async fn interrupt_autovacuum(
    subscriber: &Session,
    tables: &[&Table],
) -> Result<(), tokio_postgres::Error> {
    let names = tables.iter().map(|table| (&*table.schema, &*table.name));
    let (schemas, names): (Vec<&str>, Vec<&str>) = names.unzip();
    for row in subscriber
        .query(VACUUMED_TABLES, &[&schemas, &names])
        .await?
    {
        let table: &str = row.get(0);
        let lock = format!(
            "SET LOCAL lock_timeout = '3s'; LOCK ONLY {table} IN SHARE UPDATE EXCLUSIVE MODE"
        );
        subscriber.batch_execute(&lock).await?;
    }
    Ok(())
}

//! Drops schema `walbraid` after the last stream, and first its triggers, one table at a time.
//!
//! `DROP SCHEMA walbraid CASCADE` would drop them too, but it holds an exclusive lock on every
//! table until its end, and so can deadlock with the applications that write to them. Only a
//! table's owner can drop a single trigger, so other roles' tables are left to that statement. It
//! then gives way quickly, and is repeated.

use std::time::{Duration, Instant};

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::Stop;
use walbraid_subscriber::store::schema;

use crate::script::do_block;
use crate::script::locks::{TableLock, change_tables};
use crate::session::{OrStop, Session};

/// Each table's OID, name and DROP statements.
const TRACKED_TABLES: &str = "
SELECT c.oid, c.oid::regclass::text,
    string_agg(format('DROP TRIGGER IF EXISTS %I ON %s;', tgname, c.oid::regclass), ' ')
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
WHERE pronamespace = 'walbraid'::regnamespace AND relnamespace <> pronamespace
    AND tgparentid = 0 AND pg_has_role(relowner, 'USAGE')
    AND NOT EXISTS (SELECT FROM walbraid.streams)
GROUP BY c.oid ORDER BY c.oid";

/// Makes the session give way quickly if a user's table still has such a trigger.
const LIMIT_LOCK_WAIT: &str = "
SELECT set_config('lock_timeout', '50ms', false)
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
WHERE pronamespace = 'walbraid'::regnamespace AND relnamespace <> pronamespace LIMIT 1";

const RETRY_PAUSE: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns whether it dropped the schema. Does nothing while the database has a stream.
pub(super) async fn drop_schema(subscriber: &Session) -> Result<bool, Stop> {
    if schema::version(subscriber).await?.is_none() {
        return Ok(schema::remove(subscriber).await?);
    }
    let drops = change_tables(
        TRACKED_TABLES,
        TableLock::Exclusive,
        "EXECUTE next_table.change;",
    );
    let block = do_block(&drops);
    let dropped = subscriber.batch_execute(&block).await;
    dropped.or_stop("subscriber")?;
    let limited = subscriber.query_opt(LIMIT_LOCK_WAIT, &[]).await;
    let gives_way = limited.or_stop("subscriber")?.is_some();
    let deadline = Instant::now() + PATIENCE;
    loop {
        match schema::remove(subscriber).await {
            Err(Failure::Transient(busy))
                if gives_way && busy.cause == Cause::Lock && Instant::now() < deadline => {}
            removed => return Ok(removed?),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

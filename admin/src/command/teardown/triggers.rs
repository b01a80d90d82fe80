//! Drops schema `walbraid` after the last stream, and first its triggers, one table at a time.
//!
//! `DROP SCHEMA walbraid CASCADE` would drop them too, but it holds an exclusive lock on every
//! table until its end, and so can deadlock with the applications that write to them. Only a
//! table's owner can drop a single trigger, so other roles' tables are left to that statement. It
//! then gives way quickly, and is repeated.

use walbraid_schemas::Stop;
use walbraid_subscriber::store::{schema, streams};

use crate::servers::script::do_block;
use crate::servers::script::locks::{LockRetry, TableLock, change_tables};
use crate::servers::session::Session;

/// Each table's OID, name and DROP statements, if the condition `%c` holds.
const TRACKED_TABLES: &str = "
SELECT c.oid, c.oid::regclass::text,
    string_agg(format('DROP TRIGGER IF EXISTS %I ON %s;', tgname, c.oid::regclass), ' ')
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
WHERE pronamespace = 'walbraid'::regnamespace AND relnamespace <> pronamespace
    AND tgparentid = 0 AND pg_has_role(relowner, 'USAGE') AND %c
GROUP BY c.oid ORDER BY c.oid";

/// Makes the session give way quickly if a user's table still has such a trigger.
const LIMIT_LOCK_WAIT: &str = "
SELECT set_config('lock_timeout', '50ms', false)
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
WHERE pronamespace = 'walbraid'::regnamespace AND relnamespace <> pronamespace LIMIT 1";

/// Returns whether it dropped the schema. Does nothing while the database has a stream. If it
/// remembers an ended one, only the triggers go.
pub(super) async fn drop_schema(subscriber: &Session) -> Result<bool, Stop> {
    if !schema::is_installed(subscriber).await? {
        return Ok(schema::remove(subscriber).await?);
    }
    let drops = change_tables(
        &TRACKED_TABLES.replace("%c", streams::HAS_NO_STREAM),
        TableLock::Exclusive,
        "EXECUTE next_table.change;",
    );
    let block = do_block(&drops);
    subscriber.run(&block).await?;
    let limited = subscriber.fetch_optional(LIMIT_LOCK_WAIT, &[]).await?;
    let gives_way = limited.is_some();
    let retry = LockRetry::start();
    loop {
        match schema::remove(subscriber).await {
            Err(failure) if gives_way && retry.permits(&failure) => {}
            removed => return Ok(removed?),
        }
        retry.pause().await;
    }
}

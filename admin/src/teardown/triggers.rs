//! Drops the triggers that track deletes, one table at a time, after the last stream.
//!
//! `DROP SCHEMA walbraid CASCADE` would drop them too, but it holds an exclusive lock on every
//! table until its end, and so can deadlock with the applications that write to them. Only a
//! table's owner can drop a single trigger, so other roles' tables are left to that statement.

use walbraid_schemas::Stop;
use walbraid_subscriber::control::schema;

use crate::servers::script::do_block;
use crate::servers::script::locks::{TableLock, change_tables};
use crate::servers::session::{OrStop, Session};

/// Each table's OID, name and DROP statements.
const TRACKED_TABLES: &str = "
SELECT c.oid, c.oid::regclass::text,
    string_agg(format('DROP TRIGGER IF EXISTS %I ON %s;', tgname, c.oid::regclass), ' ')
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
WHERE pronamespace = 'walbraid'::regnamespace AND relnamespace <> pronamespace
    AND tgparentid = 0 AND pg_has_role(relowner, 'USAGE')
    AND NOT EXISTS (SELECT FROM walbraid.streams)
GROUP BY c.oid ORDER BY c.oid";

/// Does nothing while the database has a stream.
pub(super) async fn drop_unused(subscriber: &Session) -> Result<(), Stop> {
    if schema::version(subscriber).await?.is_none() {
        return Ok(());
    }
    let drops = change_tables(
        TRACKED_TABLES,
        TableLock::Exclusive,
        "EXECUTE next_table.change;",
    );
    let block = do_block(&drops);
    subscriber.batch_execute(&block).await.or_stop("subscriber")
}

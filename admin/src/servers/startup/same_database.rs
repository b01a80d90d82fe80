//! Whether publisher and subscriber are one database.
//!
//! What is applied there would be published again, for ever. Neither names nor addresses tell, and
//! not the system identifier, which a copy of the server has too: so the one session takes a lock
//! that the other one looks for.

use walbraid_schemas::{Stop, StopKind};

use crate::servers::session::Session;

/// Whether both sessions are in one database.
pub(crate) async fn is_same(publisher: &Session, subscriber: &Session) -> Result<bool, Stop> {
    let key: i32 = rand::random();
    // The first half of the key has no meaning but to tell this lock from others.
    let take = "SELECT pg_catalog.pg_advisory_lock(pg_catalog.hashtext('walbraid'), $1)";
    publisher.fetch_all(take, &[&key]).await?;
    let look = "SELECT EXISTS (
            SELECT FROM pg_catalog.pg_locks l
            JOIN pg_catalog.pg_database d ON d.oid = l.database
            WHERE l.locktype = 'advisory' AND d.datname = pg_catalog.current_database()
              AND l.classid = pg_catalog.hashtext('walbraid')::pg_catalog.oid
              AND l.objid = $1::pg_catalog.int4::pg_catalog.oid)";
    let found = subscriber.fetch_one(look, &[&key]).await;
    let free = "SELECT pg_catalog.pg_advisory_unlock(pg_catalog.hashtext('walbraid'), $1)";
    publisher.fetch_all(free, &[&key]).await?;
    Ok(found?.get(0))
}

/// Fails if they are.
pub(crate) async fn refuse(publisher: &Session, subscriber: &Session) -> Result<(), Stop> {
    if !is_same(publisher, subscriber).await? {
        return Ok(());
    }
    let message = "publisher and subscriber are the same database";
    Err(Stop::new(StopKind::Usage, message)
        .detail("Every applied change would be published again, in an endless loop.")
        .hint("Specify another database in \"publisher.url\" or \"subscriber.url\"."))
}

//! Who holds a lane: the sessions that hold its advisory lock, as others see them.
//!
//! For `status`, `check` and `teardown`, which only want to know whether a consumer runs, and whose
//! it is. Who takes a lane over ends these sessions (`fence`).

use tokio_postgres::Client;
use walbraid_reader::error::Failure;

use crate::database::fence::LOCK_CLASS;

/// The first half of the lock of a consumer that waits at a stop ("walw"). The second is the id of
/// the lane's row. It excludes nothing.
const WAITING_CLASS: i32 = 0x7761_6c77;

/// The first half of the lock of a consumer that starts before it has joined its group ("walj").
const STARTING_CLASS: i32 = 0x7761_6c6a;

/// A session that holds a lane's lock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Holder {
    /// The lane's number.
    pub lane: u32,
    /// The session's process on the subscriber.
    pub pid: i32,
    /// Its role; none when the session ended meanwhile.
    pub role: Option<String>,
    /// Whether our role may end it.
    pub may_be_ended: bool,
}

/// The sessions that hold locks of the stream's lanes, in the order of the lanes.
pub async fn holders(client: &Client, stream: &str) -> Result<Vec<Holder>, Failure> {
    read_holders(client, stream, LOCK_CLASS).await
}

/// The sessions of consumers that wait at a stopped lane, which they hold only during a retry.
pub async fn waiting_holders(client: &Client, stream: &str) -> Result<Vec<Holder>, Failure> {
    read_holders(client, stream, WAITING_CLASS).await
}

/// Makes the session one of the [`waiting_holders`] until it ends. It may be repeated.
pub async fn lock_as_waiting(client: &Client, stream: &str, lanes: &[i32]) -> Result<(), Failure> {
    let sql = "SELECT pg_catalog.pg_try_advisory_lock_shared($1, id) FROM walbraid.lanes \
               WHERE stream = $2 AND lane = ANY ($3)";
    client
        .execute(sql, &[&WAITING_CLASS, &stream, &lanes])
        .await?;
    Ok(())
}

/// Returns true if the last consumer of lane 0 has stopped cleanly, and no other session has got
/// that answer and is still open.
pub async fn lock_as_starting(client: &Client, stream: &str) -> Result<bool, Failure> {
    let sql = "SELECT pg_catalog.pg_try_advisory_lock($1, id) AS is_locked FROM walbraid.lanes \
               WHERE stream = $2 AND lane = 0 AND state = 'idle'";
    let found = client.query_opt(sql, &[&STARTING_CLASS, &stream]).await?;
    Ok(found.is_some_and(|row| row.get("is_locked")))
}

async fn read_holders(client: &Client, stream: &str, class: i32) -> Result<Vec<Holder>, Failure> {
    let sql = "SELECT l.lane, k.pid, a.usename::text, \
                      coalesce(pg_catalog.pg_has_role(a.usesysid, 'MEMBER'), true) \
                      OR pg_catalog.pg_has_role('pg_signal_backend', 'MEMBER') \
               FROM walbraid.lanes l \
               JOIN pg_catalog.pg_locks k ON k.locktype = 'advisory' AND k.granted \
                AND k.classid = $2::int4::oid AND k.objid = l.id::oid AND k.objsubid = 2 \
                AND k.database = (SELECT oid FROM pg_catalog.pg_database \
                                  WHERE datname = pg_catalog.current_database()) \
               LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = k.pid \
               WHERE l.stream = $1 AND ($3 OR l.state = 'stopped') ORDER BY l.lane, k.pid";
    let in_any_state = class == LOCK_CLASS;
    let rows = client.query(sql, &[&stream, &class, &in_any_state]).await?;
    rows.iter()
        .map(|row| {
            Ok(Holder {
                lane: row.try_get::<_, i32>(0)?.try_into().unwrap_or_default(),
                pid: row.try_get(1)?,
                role: row.try_get(2)?,
                may_be_ended: row.try_get(3)?,
            })
        })
        .collect()
}

//! The slot of a write watch.
//!
//! It uses `test_decoding`, which needs no publication. A `pgoutput` slot would also count as a
//! reader of the DDL capture.

use tokio_postgres::types::PgLsn;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::write_watches::WatchRecord;

use crate::servers::session::Session;

pub(crate) const NAME_PREFIX: &str = "walbraid_watch_";

/// An SQL expression for the slot of stream `$1`. Slot names are short, and shared by all
/// databases.
fn build_name() -> String {
    format!(
        "(SELECT concat('{NAME_PREFIX}', oid, '_',
            left(encode(sha256(convert_to($1, 'UTF8')), 'hex'), 8))
        FROM pg_database WHERE datname = current_database())::name"
    )
}

/// Creates the slot and returns its name. A copy of the slot `source` waits for no transaction, but
/// that slot can be on a standby.
pub(crate) async fn create(
    session: &Session,
    stream: &str,
    source: Option<&str>,
) -> Result<String, Stop> {
    let select = build_creation(&build_name(), false);
    Ok(session
        .fetch_one(&select, &[&stream, &source])
        .await?
        .get("slot"))
}

/// Fails if the server could not create the slot.
pub(crate) async fn rehearse(session: &Session, source: &str) -> Result<(), Stop> {
    let creation = build_creation("concat($1::text, pg_backend_pid())::name", true);
    let select = format!("SELECT pg_drop_replication_slot(slot) FROM ({creation}) s");
    session
        .fetch_one(&select, &[&NAME_PREFIX, &source])
        .await
        .map(drop)
}

fn build_creation(name: &str, is_temporary: bool) -> String {
    format!(
        "SELECT CASE WHEN EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $2::name)
        THEN (pg_copy_logical_replication_slot($2, {name}, {is_temporary}, 'test_decoding'))
            .slot_name
        ELSE (pg_create_logical_replication_slot({name}, 'test_decoding', {is_temporary})).slot_name
        END AS slot"
    )
}

pub(super) async fn exists(session: &Session, stream: &str) -> Result<bool, Stop> {
    let select = format!(
        "SELECT FROM pg_replication_slots WHERE slot_name = {}",
        build_name()
    );
    Ok(session.fetch_optional(&select, &[&stream]).await?.is_some())
}

/// Whether the slot exists, and the server has kept its WAL.
pub(super) async fn is_valid(session: &Session, watch: &WatchRecord) -> Result<bool, Stop> {
    let select = "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND wal_status <> 'lost'";
    Ok(session
        .fetch_optional(select, &[&watch.slot])
        .await?
        .is_some())
}

pub(super) async fn advance(
    session: &Session,
    watch: &WatchRecord,
    lsn: PgLsn,
) -> Result<(), Stop> {
    let select = "SELECT pg_replication_slot_advance(slot_name, $2)::text FROM pg_replication_slots
        WHERE slot_name = $1 AND confirmed_flush_lsn < $2";
    session
        .fetch_all(select, &[&watch.slot, &lsn])
        .await
        .map(drop)
}

/// Drops the slot, if it exists.
pub(crate) async fn remove(session: &Session, stream: &str) -> Result<(), Stop> {
    let select = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {}",
        build_name()
    );
    session.fetch_all(&select, &[&stream]).await.map(drop)
}

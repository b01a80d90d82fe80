//! The two ways to take the publisher's snapshot and describe it to the consumer.
//!
//! An ordinary snapshot waits for nothing, but matches no LSN if a later commit is visible before
//! an earlier one. Where synchronous and asynchronous commits mix, that is nearly always so. A
//! temporary slot's snapshot is exact, but its creation waits for every open transaction.

use walbraid_producer::inspect;
use walbraid_schemas::Stop;
use walbraid_subscriber::hold::Request;
use walbraid_wire::replication::{SlotOptions, Snapshot};
use walbraid_wire::{ConnectOptions, Connection, Replication, Startup};

use super::side::VerifySide;
use crate::servers::session::{OrStop, Session};

/// The consumer's pause would expire during a longer wait.
const LOCK_TIMEOUT_MS: u32 = 1_000;

const TRANSACTIONS: &str = "
SELECT pg_snapshot_xmax(s)::xid::text::oid, ARRAY(SELECT pg_snapshot_xip(s)::xid::text::oid)
FROM pg_current_snapshot() s";

/// The xmax of the open snapshot, and the transactions below it that were in progress.
pub(super) async fn transactions(publisher: &VerifySide) -> Result<(u32, Vec<u32>), Stop> {
    let row = publisher.main().fetch_one(TRANSACTIONS, &[]).await?;
    Ok((row.get(0), row.get(1)))
}

/// `outside` is a session of the publisher that is in no transaction.
pub(super) async fn ordinary(
    publisher: &VerifySide,
    outside: &Session,
    request: &mut Request,
) -> Result<(), Stop> {
    publisher.begin(None).await?;
    let (xmax, in_progress) = transactions(publisher).await?;
    (request.xmax, request.in_progress) = (Some(xmax), in_progress);
    request.wal_end = inspect::committed_lsn(outside).await.or_stop("publisher")?;
    Ok(())
}

pub(super) async fn of_slot(
    publisher: &VerifySide,
    connect: &ConnectOptions,
    request: &mut Request,
) -> Result<(), Stop> {
    let startup = Startup {
        replication: Replication::Database,
        ..Startup::default()
    };
    let mut walsender = Connection::connect(connect, &startup)
        .await
        .or_stop("publisher")?;
    let options = SlotOptions {
        temporary: true,
        snapshot: Snapshot::Export,
        lock_timeout_ms: Some(LOCK_TIMEOUT_MS),
        ..SlotOptions::default()
    };
    let name = format!("walbraid_verify_{:08x}", request.id);
    let slot = walsender
        .create_slot(&name, &options)
        .await
        .or_stop("publisher")?;
    publisher.import(&slot.snapshot.unwrap_or_default()).await?;
    request.wal_end = slot.consistent_point;
    walsender.close().await.or_stop("publisher")
}

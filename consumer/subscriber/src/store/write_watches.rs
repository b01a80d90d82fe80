//! The watch for foreign writes to a closed subscriber: its columns of `walbraid.streams`, and the
//! decoding of its slot.

use std::time::Duration;

use tokio_postgres::Client;
use tokio_postgres::types::{Oid, PgLsn};
use walbraid_reader::error::Failure;

use crate::store::schema;

/// Limits the server's temporary files. A transaction is never split.
const CHANGES_MAX: i32 = 100_000;

/// The prefix of the logical message with which a transaction says that it is walbraid's.
const CLAIM_PREFIX: &str = "walbraid.own_write";

/// A watch that has begun.
#[derive(Clone, Debug)]
pub struct WatchRecord {
    pub slot: String,
    pub checked_lsn: PgLsn,
    /// The time since the last complete check.
    pub age: Duration,
    pub error: Option<String>,
}

/// The foreign writes in a part of the WAL.
pub struct ForeignWrites {
    pub end_lsn: PgLsn,
    /// `None` stands for a table that has been renamed or dropped since.
    pub relations: Vec<Option<Oid>>,
}

/// The stream's watch, unless a switch is bringing the clients back.
pub async fn read(client: &Client, stream: &str) -> Result<Option<WatchRecord>, Failure> {
    let select = "SELECT watch_slot, watch_lsn, watch_error,
            extract(epoch FROM clock_timestamp() - watch_checked_at)::float8 AS age
        FROM walbraid.streams WHERE stream = $1 AND watch_lsn IS NOT NULL
            AND (stream_end IN ('switching', 'switched', 'reversed')) IS NOT TRUE";
    if !schema::is_installed(client).await? {
        return Ok(None);
    }
    let Some(row) = client.query_opt(select, &[&stream]).await? else {
        return Ok(None);
    };
    Ok(Some(WatchRecord {
        slot: row.try_get("watch_slot")?,
        checked_lsn: row.try_get("watch_lsn")?,
        age: Duration::try_from_secs_f64(row.try_get("age")?).unwrap_or_default(),
        error: row.try_get("watch_error")?,
    }))
}

/// Announces a watch with its slot, or ends it.
pub async fn set_slot(client: &Client, stream: &str, slot: Option<&str>) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET watch_slot = $2, watch_lsn = NULL WHERE stream = $1";
    client.execute(update, &[&stream, &slot]).await?;
    Ok(())
}

/// Lets an announced watch begin now. Can be repeated.
pub async fn begin(client: &Client, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams
        SET watch_lsn = pg_current_wal_flush_lsn(), watch_checked_at = now()
        WHERE stream = $1 AND watch_slot IS NOT NULL AND watch_lsn IS NULL";
    client.execute(update, &[&stream]).await?;
    Ok(())
}

/// Records that the writes up to `lsn` have marks. `is_complete` says that no WAL is left to check.
pub async fn record_check(
    client: &Client,
    stream: &str,
    lsn: PgLsn,
    is_complete: bool,
) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET watch_lsn = greatest(watch_lsn, $2),
            watch_error = NULL, watch_checked_at = CASE WHEN $3 THEN now() ELSE watch_checked_at END
        WHERE stream = $1";
    client
        .execute(update, &[&stream, &lsn, &is_complete])
        .await?;
    Ok(())
}

pub async fn record_error(client: &Client, stream: &str, error: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET watch_error = $2 WHERE stream = $1";
    client.execute(update, &[&stream, &error]).await?;
    Ok(())
}

/// The server's replication origins that are neither walbraid's nor a subscription's.
pub async fn list_foreign_origins(client: &Client) -> Result<Vec<String>, Failure> {
    let select = "SELECT ARRAY(SELECT roname FROM pg_catalog.pg_replication_origin
        WHERE roname !~ '^(walbraid_[0-9]+_|pg_[0-9]+(_[0-9]+)?$)' ORDER BY 1) AS names";
    Ok(client.query_one(select, &[]).await?.try_get("names")?)
}

/// Reads the slot without moving it. The result can end before `end_lsn`.
pub async fn find_writes(
    client: &Client,
    watch: &WatchRecord,
    end_lsn: PgLsn,
) -> Result<ForeignWrites, Failure> {
    let has_tool = !list_foreign_origins(client).await?.is_empty();
    let only_local = if has_tool { "off" } else { "on" };
    let select = include_str!("write_watches/changes.sql");
    let row = client
        .query_one(
            select,
            &[
                &watch.slot,
                &watch.checked_lsn,
                &end_lsn,
                &CHANGES_MAX,
                &CLAIM_PREFIX,
                &only_local,
            ],
        )
        .await?;
    Ok(ForeignWrites {
        end_lsn: row.try_get("end_lsn")?,
        relations: row.try_get("relations")?,
    })
}

/// Keeps the open transaction from counting as a foreign write.
pub async fn claim_transaction(client: &Client) -> Result<(), Failure> {
    let emit = "SELECT pg_catalog.pg_logical_emit_message(true, $1, ''::pg_catalog.text)";
    client.execute(emit, &[&CLAIM_PREFIX]).await?;
    Ok(())
}

//! The stream's protection against a failover of the publisher: enables it on an existing slot,
//! and checks what it depends on.

mod cluster;
pub(crate) mod monitor;
pub(crate) mod protection;

use std::time::Duration;

use walbraid_schemas::error::finding::Finding;
use walbraid_wire::{Error, Sql};

use self::protection::FailoverProtection;
use crate::config::Publisher;
use crate::source::connect;
use crate::source::slot::{self, Slot};

/// ALTER_REPLICATION_SLOT waits indefinitely if another session acquires the slot first.
const ALTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Enables failover on the slot if it is configured, safe, and the slot is not in use. Returns
/// whether the slot was changed.
pub async fn enable_failover(sql: &Sql, publisher: &Publisher) -> Result<bool, Error> {
    let Some(slot) = without_failover(sql, publisher).await? else {
        return Ok(false);
    };
    let is_17 = sql.server_version().major == 17;
    if slot.active_pid.is_some() || is_unsafe(is_17, publisher.two_phase, &slot) {
        return Ok(false);
    }
    let mut connection = connect::connect(publisher, None).await?;
    let alter = connection.enable_slot_failover(&slot.slot_name);
    let altered = tokio::time::timeout(ALTER_TIMEOUT, alter).await;
    if altered.is_err() {
        connection.cancel_token().cancel().await?;
    }
    connection.close().await?;
    altered.map_or(Ok(false), |result| result.map(|()| true))
}

/// Warnings about anything that would keep the stream from surviving a failover now.
pub(crate) async fn failover_findings(
    sql: &Sql,
    publisher: &Publisher,
) -> Result<Vec<Finding>, Error> {
    let protection = FailoverProtection::assess(sql, publisher, false).await?;
    Ok(Vec::from_iter(protection.list_warnings().cloned()))
}

/// The slot, if it should be a failover slot and is not.
async fn without_failover(sql: &Sql, publisher: &Publisher) -> Result<Option<Slot>, Error> {
    if !publisher.failover {
        return Ok(None);
    }
    let slot = slot::inspect(sql, &publisher.slot).await?;
    Ok(slot.filter(|slot| slot.failover == Some(false)))
}

/// PostgreSQL 17 does not synchronize the position at which two-phase decoding began. A promoted
/// standby could then send a COMMIT PREPARED without the transaction's rows.
fn is_unsafe(is_17: bool, wants_two_phase: bool, slot: &Slot) -> bool {
    is_17 && (wants_two_phase || slot.two_phase == Some(true))
}

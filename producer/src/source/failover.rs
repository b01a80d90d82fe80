//! `publisher.failover`: enables it on an existing slot, and checks what it depends on.

use std::time::Duration;

use walbraid_schemas::finding::Finding;
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::hints::BEGIN_ANEW;
use crate::source::connect;
use crate::source::slot::{self, Slot};

const SUBJECT: &str = "publisher: failover";

/// ALTER_REPLICATION_SLOT waits indefinitely if another session acquires the slot first.
const ALTER_TIMEOUT: Duration = Duration::from_secs(10);

/// The entries of `synchronized_standby_slots`, and whether each is an active physical slot.
const STANDBY_SLOTS: &str = "\
select n[1], exists (select from pg_catalog.pg_replication_slots s
                      where s.slot_name = n[1] and s.slot_type = 'physical' and s.active)
  from pg_catalog.regexp_matches(
         pg_catalog.lower(pg_catalog.current_setting('synchronized_standby_slots')),
         '[a-z0-9_]+', 'g') n";

/// Enables failover on the slot if it is configured, safe, and the slot is not in use. Returns
/// whether the slot was changed.
pub async fn enable_failover(sql: &Sql, publisher: &Publisher) -> Result<bool, Error> {
    let Some(slot) = without_failover(sql, publisher).await? else {
        return Ok(false);
    };
    if slot.active_pid.is_some() || is_unsafe(sql, publisher, &slot) {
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

/// Warnings about anything that keeps `publisher.failover` from protecting the stream.
pub async fn failover_findings(sql: &Sql, publisher: &Publisher) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    if !publisher.failover || sql.server_version().major < 17 {
        return Ok(findings);
    }
    if let Some(slot) = without_failover(sql, publisher).await? {
        let message = format!(
            "\"publisher.failover\" is set, but slot \"{}\" is not a failover slot",
            slot.slot_name
        );
        let hint = match is_unsafe(sql, publisher, &slot) {
            true => format!(
                "On PostgreSQL 17 it cannot be enabled safely on an existing slot with two-phase \
                 decoding. Stop the producer and drop the slot. {BEGIN_ANEW}"
            ),
            false => "Start or restart the producer, which enables it.".to_owned(),
        };
        findings.push(Finding::warning(SUBJECT, message, hint));
    }
    let standbys = sql.query(STANDBY_SLOTS, &[]).await?;
    if standbys.is_empty() {
        let message = "\"publisher.failover\" is set, but synchronized_standby_slots is empty";
        let hint = "List the standbys' physical slots in synchronized_standby_slots on the \
                    publisher, and reload its configuration.";
        findings.push(Finding::warning(SUBJECT, message, hint).detail(
            "The subscriber can receive transactions that no standby has. After a failover the \
             stream would have to be recreated.",
        ));
    }
    for row in standbys {
        let (name, is_active): (&str, bool) = (row.try_get(0)?, row.try_get(1)?);
        if !is_active {
            let message =
                format!("\"{name}\" in synchronized_standby_slots is not an active physical slot");
            let hint = "Replication waits for that standby. Start it, or correct the setting.";
            findings.push(Finding::warning(SUBJECT, message, hint));
        }
    }
    Ok(findings)
}

/// Logs the warnings of [`failover_findings`].
pub(crate) async fn log_warnings(publisher: &Publisher) -> Result<(), Error> {
    let sql = connect::sql(publisher).await?;
    for warning in failover_findings(&sql, publisher).await? {
        let (message, _, hint) = warning.parts();
        tracing::warn!(
            event = "failover_at_risk",
            "{message}. {}",
            hint.unwrap_or_default()
        );
    }
    sql.close().await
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
fn is_unsafe(sql: &Sql, publisher: &Publisher, slot: &Slot) -> bool {
    sql.server_version().major == 17 && (publisher.two_phase || slot.two_phase == Some(true))
}

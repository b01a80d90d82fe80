//! Whether a stream that is not running has applied everything, so that it can be verified as is.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::hold::Progress;
use walbraid_consumer::queries;
use walbraid_producer::{inspect, lane, slot};
use walbraid_schemas::Stop;

use crate::config::Config;
use crate::servers::capture::slot_has_schema_changes;
use crate::servers::progress::request_heartbeat;
use crate::servers::refusal::PATIENCE;
use crate::servers::session::{OrStop, Session};

const POLL: Duration = Duration::from_millis(50);

/// Whether neither the slot nor the topic has a transaction after `progress`.
pub(super) async fn is_drained(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
    progress: &Progress,
) -> Result<bool, Stop> {
    let settings = &config.producer.publisher;
    let wal_end = inspect::committed_lsn(publisher)
        .await
        .or_stop("publisher")?;
    request_heartbeat(config, publisher).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let slot = slot::inspect(publisher, &settings.slot)
            .await
            .or_stop("publisher")?;
        if let Some(lost) = slot::unfit(slot.as_ref(), &settings.slot, settings.connect.database())
        {
            return Err(lost);
        }
        let flushed = format!("SELECT WHERE pg_current_wal_flush_lsn() >= '{wal_end}'");
        let is_flushed = publisher
            .execute(&flushed, &[])
            .await
            .or_stop("publisher")?
            == 1;
        match slot {
            Some(slot) if slot.confirmed_flush_lsn >= Some(wal_end) => break,
            Some(slot) if slot.active_pid.is_none() && is_flushed => {
                let applied = progress.values().min().copied().unwrap_or_default();
                // The slot shows no rows for the COMMIT PREPARED of these transactions.
                let has_prepared = queries::has_pending_prepared(subscriber, &config.stream)
                    .await
                    .or_stop("subscriber")?;
                // This fails if a producer has just taken the slot.
                match inspect::slot_has_changes(publisher, settings, applied).await {
                    Ok(Some(false)) if !has_prepared => {}
                    _ => return Ok(false),
                }
                if config.producer_options.replicates_ddl {
                    let pending = slot_has_schema_changes(publisher, settings, applied).await;
                    if pending.unwrap_or(true) {
                        return Ok(false);
                    }
                }
                break;
            }
            _ if Instant::now() >= deadline => return Ok(false),
            _ => tokio::time::sleep(POLL).await,
        }
    }
    let mut kafka = config.producer.kafka.clone();
    for (number, applied) in progress {
        kafka.lane = number.cast_signed();
        if lane::inspect_within(&kafka, PATIENCE).await?.link_lsn > Some(*applied) {
            return Ok(false);
        }
    }
    Ok(true)
}

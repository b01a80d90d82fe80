//! Waits while another producer holds the slot.
//!
//! A standby uses one ordinary session and no walsender, and writes nothing. The slot is the lock:
//! of several standbys that see it free, only one can start replication.

use std::time::Duration;

use walbraid_schemas::Stop;
use walbraid_wire::Error;

use crate::config::ProducerConfig;
use crate::error::ProducerFailure;
use crate::metrics::{ProducerMetrics, ProducerState};
use crate::source::{connect, slot};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns when the slot is free. Fails with `in_use` if a different program holds it.
pub(crate) async fn until_free(
    config: &ProducerConfig,
    metrics: &ProducerMetrics,
    in_use: Stop,
) -> Result<(), ProducerFailure> {
    let (publisher, name) = (&config.publisher, &config.publisher.slot);
    let sql = connect::open_slot_sql(publisher).await?;
    let timeout = Duration::from_millis(config.intervals.receive_timeout_ms);
    let holder = || async {
        let answer = tokio::time::timeout(timeout, slot::holder(&sql, name)).await;
        answer.unwrap_or_else(|late| {
            Err(Error::Closed {
                source: Some(late.into()),
            })
        })
    };
    if let Some(holder) = holder().await? {
        // A custom application_name gives no way to recognize other producers.
        let is_default = |application: &str| application.starts_with("walbraid");
        let is_foreign = holder.application.is_some_and(|other| !is_default(&other));
        if is_foreign && is_default(publisher.connect.application_name()) {
            return Err(in_use.into());
        }
        metrics.set_state(ProducerState::Standby);
        tracing::info!(
            event = "producer_standby",
            pid = holder.pid,
            "this producer stands by: another producer holds slot \"{name}\""
        );
    }
    while holder().await?.is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tracing::info!(
        event = "producer_taking_over",
        "slot \"{name}\" is free; this producer takes over"
    );
    Ok(sql.close().await?)
}

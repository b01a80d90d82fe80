//! Watches the stream's protection against a failover, for a metric and for the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use walbraid_wire::Error;

use super::protection::FailoverProtection;
use crate::config::Publisher;
use crate::metrics::{ProducerMetrics, ProducerState};
use crate::source::connect;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

/// Assesses the protection regularly, and at each `request`. Logs a risk when it appears. While the
/// primary is unreachable, the metric keeps its value. A standby leaves this to the active
/// producer.
pub(crate) async fn watch_protection(
    publisher: Publisher,
    metrics: ProducerMetrics,
    request: Arc<Notify>,
) {
    let mut logged: Vec<String> = Vec::new();
    loop {
        let _ = tokio::time::timeout(POLL_INTERVAL, request.notified()).await;
        if metrics.is_in_state(ProducerState::Standby) {
            metrics.failover_at_risk.set(0);
            continue;
        }
        let protection = match tokio::time::timeout(POLL_TIMEOUT, assess(&publisher)).await {
            Ok(Ok(protection)) => protection,
            Ok(Err(error)) => {
                tracing::debug!("could not check the protection against a failover: {error}");
                continue;
            }
            Err(_) => continue,
        };
        metrics
            .failover_at_risk
            .set(u64::from(protection.is_lost()));
        let earlier = std::mem::take(&mut logged);
        for alarm in protection.list_alarms() {
            let (message, _, hint) = alarm.parts();
            if !earlier.iter().any(|one| one == message) {
                tracing::warn!(event = "failover_at_risk", hint, "{message}");
            }
            logged.push(message.to_owned());
        }
    }
}

async fn assess(publisher: &Publisher) -> Result<FailoverProtection, Error> {
    let sql = connect::sql(publisher).await?;
    let protection = FailoverProtection::assess(&sql, publisher, false).await?;
    sql.close().await?;
    Ok(protection)
}

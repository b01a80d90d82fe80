//! Tells the log and `status` that a quota of Kafka slows the export.

use std::time::Duration;

use crate::config::ExportConfig;
use crate::state::{THROTTLE_HINT, THROTTLE_KEY, ThrottleWatch, encode};
use crate::state_topic::write_records;

const RECORD_INTERVAL: Duration = Duration::from_secs(5);

/// Logs the start of each period of throttling, and keeps its record current.
pub(super) async fn report_throttling(config: &ExportConfig, watch: &ThrottleWatch) -> ! {
    let mut reported = None;
    loop {
        tokio::time::sleep(RECORD_INTERVAL).await;
        let recent = watch.find_recent();
        let before = std::mem::replace(&mut reported, recent);
        let Some(throttle) = recent.filter(|_| recent != before) else {
            continue;
        };
        if before.is_none() {
            tracing::info!(
                event = "export_throttled",
                delay_ms = throttle.delay_ms,
                hint = THROTTLE_HINT,
                "Kafka throttles the export, because it exceeds a quota"
            );
        }
        let record = (THROTTLE_KEY.to_owned(), Some(encode(&throttle)));
        if let Err(error) = write_records(config, &[record]).await {
            tracing::debug!("could not record the throttling: {}", error.stop);
        }
    }
}

//! Checks what `consumer.delay` needs: a topic that keeps its records, and clocks that agree.

use std::time::{Duration, SystemTime};

use walbraid_producer::inspect;
use walbraid_producer::log::topic;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use super::unchecked;
use crate::config::Config;
use crate::servers::session::{self, OrStop};
use crate::servers::subscriber::delay::describe_delay;

const RETENTION: &str = "delay: retention";
const CLOCKS: &str = "delay: clocks";

/// A smaller difference between the clocks is never reported.
const SKEW_MIN: Duration = Duration::from_secs(1);

/// Whether the publisher's present schema may still be on its way.
pub(super) fn postpones_schema(config: &Config) -> bool {
    config.consumer.replication.is_delayed() && config.consumer.replication.replicates_ddl
}

pub(super) fn describe_uncompared() -> Finding {
    let message = "not compared with the publisher's, because schema changes are delayed";
    Finding::warning("subscriber: tables", message, "")
}

pub(super) async fn findings(config: &Config) -> Vec<Finding> {
    let delay = config.consumer.replication.delay;
    if delay.is_zero() {
        return Vec::new();
    }
    let kafka = &config.producer.kafka;
    let retention = match topic::inspect(kafka).await {
        Ok(Some(topic)) => judge_retention(delay, topic.retention_ms, topic.retention_bytes),
        Ok(None) => judge_retention(delay, Some(kafka.retention_ms), Some(-1)),
        Err(cause) => unchecked(RETENTION, &cause),
    };
    let clocks = match measure_skew(config).await {
        Ok(skew) => judge_skew(delay, skew),
        Err(cause) => unchecked(CLOCKS, &cause),
    };
    vec![retention, clocks]
}

/// The settings are negative if there is no limit, and `None` if they may not be read.
fn judge_retention(delay: Duration, ms: Option<i64>, bytes: Option<i64>) -> Finding {
    let Some(ms) = ms else {
        let message = "not checked: the topic's settings cannot be read";
        return Finding::warning(RETENTION, message, "Allow DescribeConfigs on the topic.");
    };
    let kept = u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis);
    let message = || {
        let (kept, delay) = (describe_delay(kept), describe_delay(delay));
        format!("the topic keeps records for {kept}, and the delay is {delay}")
    };
    let hint = "Set the topic's retention.ms to at least twice the delay, or to -1.";
    if kept <= delay {
        let stop = Stop::new(StopKind::TopicMismatch, message());
        let stop = stop.detail("Records expire before they are applied.");
        Finding::error(RETENTION, stop.hint(hint))
    } else if kept < 2 * delay {
        Finding::warning(RETENTION, message(), hint)
    } else if bytes.is_some_and(|bytes| bytes >= 0) {
        let message = "retention.bytes can delete records that are younger than the delay";
        Finding::warning(RETENTION, message, "Set the topic's retention.bytes to -1.")
    } else {
        Finding::good(RETENTION, "")
    }
}

/// How far the publisher's clock is from this host's, at least.
async fn measure_skew(config: &Config) -> Result<Duration, Stop> {
    let publisher = session::primary(config, "walbraid check").await?;
    let before = SystemTime::now();
    let (_, now) = inspect::wal_position(&publisher)
        .await
        .or_stop("publisher")?;
    let ahead = now.duration_since(SystemTime::now());
    Ok(ahead.or(before.duration_since(now)).unwrap_or_default())
}

fn judge_skew(delay: Duration, skew: Duration) -> Finding {
    if skew <= SKEW_MIN.max(delay / 100) {
        return Finding::good(CLOCKS, "");
    }
    let seconds = skew.as_secs();
    let message = format!("the clocks of the publisher and this host differ by {seconds} s");
    Finding::warning(CLOCKS, message, "Synchronize both with NTP.")
        .detail("A consumer on this host lengthens or shortens the delay by that much.")
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(1_000);

    #[test]
    fn the_topic_must_keep_records_for_longer_than_the_delay() {
        let good = Finding::good("", "").level();
        for (ms, bytes, expected) in [
            (Some(-1), Some(-1), good),
            (Some(2_000_000), Some(-1), good),
            (Some(1_999_999), Some(-1), "warning"),
            (Some(1_000_000), Some(-1), "error"),
            (Some(-1), Some(1 << 30), "warning"),
            (None, None, "warning"),
        ] {
            assert_eq!(
                judge_retention(DELAY, ms, bytes).level(),
                expected,
                "{ms:?}"
            );
        }
    }

    #[test]
    fn clocks_may_differ_by_a_hundredth_of_the_delay() {
        let is_warning =
            |seconds| judge_skew(DELAY, Duration::from_secs(seconds)).level() == "warning";
        assert!(!is_warning(10) && is_warning(11));
    }
}

//! The exporter's metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_schemas::metric_set;

metric_set! {
    /// The metrics of one exporter.
    pub(crate) struct ExportMetrics {
        pub(crate) active: Gauge => "active", "1 while this process exports, otherwise 0";
        pub(crate) standby: Gauge => "standby", "1 while this process waits to take over";
        pub(crate) stopped: Gauge => "stopped",
            "1 while this process's export is stopped at an error, otherwise 0";
        pub(crate) quiet_seconds: Gauge => "quiet_seconds",
            "Time since this exporter last made progress; 0 on standby";
        pub(crate) events: Counter => "events", "Committed records in the table topics";
        pub(crate) transactions: Counter => "transactions", "Exported publisher transactions";
        pub(crate) existing_rows: Counter => "existing_rows", "Exported rows of table copies";
        pub(crate) compared_keys: Counter => "compared_keys",
            "Copied rows and earlier events whose keys repairs have read";
        pub(crate) stale_keys: Counter => "stale_keys",
            "Keys that repairs have deleted, because their table no longer had them";
        pub(crate) placeholders: Counter => "placeholders",
            "Unchanged TOAST values that committed events have a placeholder for";
        pub(crate) commits: Counter => "commits", "Committed Kafka transactions";
        pub(crate) splits: Counter => "splits", "Commits inside a publisher transaction";
        pub(crate) retries: Counter => "retries", "Restarts after a temporary failure";
        pub(crate) fallback_events: Counter => "fallback_events",
            "Outbox records that went to the fallback topic";
        pub(crate) skipped_updates: Counter => "skipped_updates",
            "Updates of outbox rows, which give no record";
        pub(crate) skipped_messages: Counter => "skipped_messages",
            "Non-transactional messages with an exported prefix, which are left out";
        pub(crate) exported_lsn: Gauge => "exported_lsn", "The LSN up to which all is exported";
        pub(crate) lag_seconds: Gauge<f64, AtomicU64> => "lag_seconds",
            "Age of the oldest held change, or else of the last exported one; 0 when idle";
        pub(crate) tables_pending: Gauge => "tables_pending", "Tables whose rows are due";
        pub(crate) tables_marked: Gauge => "tables_marked", "Tables whose events may be incomplete";
    }
}

impl ExportMetrics {
    /// Stream names consist of letters, digits and punctuation that a label may hold.
    pub(crate) fn register(registry: &mut Registry, stream: &str) -> Self {
        let metrics = Self::default();
        let registry = registry
            .sub_registry_with_prefix("walbraid_export")
            .sub_registry_with_label(("stream".into(), stream.to_owned().into()));
        metrics.register_in(registry);
        metrics
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn the_alerts_use_only_metrics_that_are_exposed() {
        let (mut registry, mut text) = (Registry::default(), String::new());
        ExportMetrics::register(&mut registry, "shop");
        encode(&mut text, &registry).unwrap();
        let alerts = include_str!("../../compose/monitoring/alerts.yaml");
        let words = alerts.split(|letter| !matches!(letter, 'a'..='z' | '_'));
        let names = Vec::from_iter(words.filter(|word| word.starts_with("walbraid_export_")));
        assert!(!names.is_empty());
        for name in names {
            let series = format!("\n{name}{{stream=\"shop\"}}");
            assert!(text.contains(&series), "{name} is not in\n{text}");
        }
    }
}

//! The exporter's metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics of one exporter.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExportMetrics {
    pub(crate) active: Gauge,
    pub(crate) stopped: Gauge,
    pub(crate) quiet_seconds: Gauge,
    pub(crate) events: Counter,
    pub(crate) transactions: Counter,
    pub(crate) existing_rows: Counter,
    pub(crate) commits: Counter,
    pub(crate) splits: Counter,
    pub(crate) retries: Counter,
    pub(crate) fallback_events: Counter,
    pub(crate) skipped_updates: Counter,
    pub(crate) skipped_messages: Counter,
    pub(crate) exported_lsn: Gauge,
    pub(crate) lag_seconds: Gauge<f64, AtomicU64>,
    pub(crate) tables_pending: Gauge,
    pub(crate) tables_marked: Gauge,
}

impl ExportMetrics {
    /// Stream names consist of letters, digits and punctuation that a label may hold.
    pub(crate) fn register(registry: &mut Registry, stream: &str) -> Self {
        let metrics = Self::default();
        let registry = registry
            .sub_registry_with_prefix("walbraid_export")
            .sub_registry_with_label(("stream".into(), stream.to_owned().into()));
        for (name, help, counter) in [
            (
                "events",
                "Committed records in the table topics",
                &metrics.events,
            ),
            (
                "transactions",
                "Exported publisher transactions",
                &metrics.transactions,
            ),
            (
                "existing_rows",
                "Exported rows of table copies",
                &metrics.existing_rows,
            ),
            ("commits", "Committed Kafka transactions", &metrics.commits),
            (
                "splits",
                "Commits inside a publisher transaction",
                &metrics.splits,
            ),
            (
                "retries",
                "Restarts after a temporary failure",
                &metrics.retries,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        metrics.register_outbox(registry);
        for (name, help, gauge) in [
            (
                "active",
                "1 while this process exports, otherwise 0",
                &metrics.active,
            ),
            (
                "stopped",
                "1 while this process's export is stopped at an error, otherwise 0",
                &metrics.stopped,
            ),
            (
                "quiet_seconds",
                "Time since this exporter last made progress; 0 on standby",
                &metrics.quiet_seconds,
            ),
            (
                "exported_lsn",
                "The LSN up to which all is exported",
                &metrics.exported_lsn,
            ),
            (
                "tables_pending",
                "Tables whose rows are due",
                &metrics.tables_pending,
            ),
            (
                "tables_marked",
                "Tables whose events may be incomplete",
                &metrics.tables_marked,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        let help = "Age of the last exported transaction at its Kafka commit; 0 when idle";
        registry.register("lag_seconds", help, metrics.lag_seconds.clone());
        metrics
    }

    fn register_outbox(&self, registry: &mut Registry) {
        let help = "Outbox records that went to the fallback topic";
        registry.register("fallback_events", help, self.fallback_events.clone());
        let help = "Updates of outbox rows, which give no record";
        registry.register("skipped_updates", help, self.skipped_updates.clone());
        let help = "Non-transactional messages with an exported prefix, which are left out";
        registry.register("skipped_messages", help, self.skipped_messages.clone());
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

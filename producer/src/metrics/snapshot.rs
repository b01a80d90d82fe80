//! The copier's metrics. Progress per table is the consumer's to report.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, Default)]
pub(crate) struct SnapshotMetrics {
    pub(crate) rows: Counter,
    pub(crate) bytes: Counter,
    pub(crate) tables: Counter,
    pub(crate) failures: Counter,
    pub(crate) pending: Gauge,
}

impl SnapshotMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            (
                "snapshot_rows",
                "Rows written to the snapshot topic",
                &self.rows,
            ),
            (
                "snapshot_bytes",
                "Bytes written to the snapshot topic",
                &self.bytes,
            ),
            (
                "snapshot_tables",
                "Table copies written completely",
                &self.tables,
            ),
            (
                "snapshot_failures",
                "Failed attempts to copy a table",
                &self.failures,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        let help = "Requested table copies that are not complete in Kafka";
        registry.register("snapshot_pending_tables", help, self.pending.clone());
    }
}

//! The copier's metrics. Progress per table is the consumer's to report.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

metric_set! {
    pub(crate) struct SnapshotMetrics {
        pub(crate) rows: Counter => "snapshot_rows", "Rows written to the snapshot topic";
        pub(crate) bytes: Counter => "snapshot_bytes", "Bytes written to the snapshot topic";
        pub(crate) tables: Counter => "snapshot_tables", "Table copies written completely";
        pub(crate) failures: Counter => "snapshot_failures", "Failed attempts to copy a table";
        pub(crate) pending: Gauge => "snapshot_pending_tables",
            "Requested table copies that are not complete in Kafka";
    }
}

//! The metrics of replicated DDL.

use prometheus_client::metrics::counter::Counter;
use walbraid_schemas::metric_set;

metric_set! {
    pub(crate) struct DdlMetrics {
        pub(crate) changes: Counter => "ddl_changes", "Schema changes written to the topic";
        pub(crate) rejected: Counter => "ddl_messages_rejected",
            "Messages with the capture's prefix that it did not sign";
    }
}

//! The metrics of replicated DDL.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, Default)]
pub(crate) struct DdlMetrics {
    pub(crate) changes: Counter,
    pub(crate) rejected: Counter,
}

impl DdlMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Schema changes written to the topic";
        registry.register("ddl_changes", help, self.changes.clone());
        let help = "Messages with the capture's prefix that it did not sign";
        registry.register("ddl_messages_rejected", help, self.rejected.clone());
    }
}

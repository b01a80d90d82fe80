//! The metrics of sequence polls.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, Default)]
pub(crate) struct SequenceMetrics {
    pub(crate) values: Counter,
    pub(crate) failures: Counter,
    pub(crate) unreadable: Gauge,
}

impl SequenceMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Sequence values written to the topic";
        registry.register("sequence_values", help, self.values.clone());
        let help = "Failed polls of the publisher's sequences";
        registry.register("sequence_poll_failures", help, self.failures.clone());
        let help = "Published sequences that the role may not read";
        registry.register("sequences_unreadable", help, self.unreadable.clone());
    }
}

//! Metrics of replicated sequences.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{LaneLabels, LaneMetrics};

#[derive(Clone, Debug, Default)]
pub(super) struct SequenceFamilies {
    updates: Family<LaneLabels, Counter>,
    pending: Family<LaneLabels, Gauge>,
}

impl SequenceFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Statements that advance a sequence if it lags";
        registry.register("sequence_updates", help, self.updates.clone());
        let help = "Sequences that could not be set to the publisher's value";
        registry.register("sequences_pending", help, self.pending.clone());
    }
}

impl LaneMetrics {
    #[doc(hidden)]
    pub fn sequence_updates(&self) -> Counter {
        self.sequences.updates.get_or_create_owned(&self.labels)
    }

    #[doc(hidden)]
    pub fn sequences_pending(&self) -> Gauge {
        self.sequences.pending.get_or_create_owned(&self.labels)
    }
}

//! Metrics of replicated sequences.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

use super::{LaneLabels, LaneMetrics};

metric_set! {
    pub(super) struct SequenceFamilies {
        updates: Family<LaneLabels, Counter> => "sequence_updates",
            "Statements that advance a sequence if it lags";
        pending: Family<LaneLabels, Gauge> => "sequences_pending",
            "Sequences that could not be set to the publisher's value";
    }
}

impl LaneMetrics {
    pub fn sequence_updates(&self) -> Counter {
        self.families
            .sequences
            .updates
            .get_or_create_owned(&self.labels)
    }

    pub fn sequences_pending(&self) -> Gauge {
        self.families
            .sequences
            .pending
            .get_or_create_owned(&self.labels)
    }
}

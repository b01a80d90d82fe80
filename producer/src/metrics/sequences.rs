//! The metrics of sequence polls.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

metric_set! {
    pub(crate) struct SequenceMetrics {
        pub(crate) values: Counter => "sequence_values", "Sequence values written to the topic";
        pub(crate) failures: Counter => "sequence_poll_failures",
            "Failed polls of the publisher's sequences";
        pub(crate) unreadable: Gauge => "sequences_unreadable",
            "Published sequences that the role may not read";
    }
}

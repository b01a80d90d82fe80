//! The metrics of catching up through SQL.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

metric_set! {
    pub(crate) struct CatchUpMetrics {
        pub(crate) active: Gauge => "catch_up_active",
            "1 while the slot is read through SQL instead of the walsender";
        pub(crate) batches: Counter => "catch_up_batches", "Batches of WAL read through SQL";
        pub(crate) refusals: Counter => "catch_up_refusals",
            "Backlogs left to the walsender after an error";
    }
}

//! The metrics of catching up through SQL.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, Default)]
pub(crate) struct CatchUpMetrics {
    pub(crate) active: Gauge,
    pub(crate) batches: Counter,
    pub(crate) refusals: Counter,
}

impl CatchUpMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "1 while the slot is read through SQL instead of the walsender";
        registry.register("catch_up_active", help, self.active.clone());
        let help = "Batches of WAL read through SQL";
        registry.register("catch_up_batches", help, self.batches.clone());
        let help = "Backlogs left to the walsender after an error";
        registry.register("catch_up_refusals", help, self.refusals.clone());
    }
}

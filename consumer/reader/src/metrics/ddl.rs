//! Metrics of replicated DDL.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{LaneLabels, LaneMetrics};

#[derive(Clone, Debug, Default)]
pub(super) struct DdlFamilies {
    changes: Family<LaneLabels, Counter>,
    reports: Family<LaneLabels, Counter>,
    copies: Family<LaneLabels, Counter>,
    running: Family<LaneLabels, Gauge>,
}

/// The metrics of one lane.
#[derive(Clone, Debug)]
pub struct DdlMetrics {
    pub changes: Counter,
    pub reports: Counter,
    pub copies: Counter,
    pub running: Gauge,
}

impl DdlFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "ddl_changes",
            "Schema changes applied",
            self.changes.clone(),
        );
        let help = "Commands, or parts of one, that were reported instead of applied";
        registry.register("ddl_reports", help, self.reports.clone());
        let help = "Table copies that schema changes requested or restarted";
        registry.register("ddl_copies", help, self.copies.clone());
        let help = "1 while a transaction with schema changes is being applied";
        registry.register("ddl_running", help, self.running.clone());
    }
}

impl LaneMetrics {
    #[doc(hidden)]
    pub fn ddl(&self) -> DdlMetrics {
        DdlMetrics {
            changes: self.ddl.changes.get_or_create_owned(&self.labels),
            reports: self.ddl.reports.get_or_create_owned(&self.labels),
            copies: self.ddl.copies.get_or_create_owned(&self.labels),
            running: self.ddl.running.get_or_create_owned(&self.labels),
        }
    }
}

//! Metrics of replicated DDL.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{LaneLabels, LaneMetrics, Metrics};

#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct StreamLabels {
    stream: String,
}

#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct OutcomeLabels {
    stream: String,
    outcome: &'static str,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DdlFamilies {
    changes: Family<LaneLabels, Counter>,
    reports: Family<LaneLabels, Counter>,
    copies: Family<LaneLabels, Counter>,
    running: Family<LaneLabels, Gauge>,
    indexes_pending: Family<StreamLabels, Gauge>,
    index_builds: Family<OutcomeLabels, Counter>,
}

/// The metrics of a process's index builder.
#[derive(Clone, Debug)]
pub struct IndexBuildMetrics {
    pub pending: Gauge,
    pub built: Counter,
    pub failed: Counter,
    pub interrupted: Counter,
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
        let help = "Indexes that have yet to be built beside the stream";
        registry.register("ddl_indexes_pending", help, self.indexes_pending.clone());
        let help = "Attempts to build an index beside the stream, by outcome";
        registry.register("ddl_index_builds", help, self.index_builds.clone());
    }
}

impl Metrics {
    #[doc(hidden)]
    pub fn index_builds(&self) -> IndexBuildMetrics {
        let count = |outcome| {
            let stream = self.stream.clone();
            (self.ddl.index_builds).get_or_create_owned(&OutcomeLabels { stream, outcome })
        };
        let stream = self.stream.clone();
        IndexBuildMetrics {
            pending: (self.ddl.indexes_pending).get_or_create_owned(&StreamLabels { stream }),
            built: count("built"),
            failed: count("failed"),
            interrupted: count("interrupted"),
        }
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

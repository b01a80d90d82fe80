//! Metrics of replicated DDL.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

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

metric_set! {
    pub(super) struct DdlFamilies {
        changes: Family<LaneLabels, Counter> => "ddl_changes", "Schema changes applied";
        reports: Family<LaneLabels, Counter> => "ddl_reports",
            "Commands, or parts of one, that were reported instead of applied";
        copies: Family<LaneLabels, Counter> => "ddl_copies",
            "Table copies that schema changes requested or restarted";
        running: Family<LaneLabels, Gauge> => "ddl_running",
            "1 while a transaction with schema changes is being applied";
        indexes_pending: Family<StreamLabels, Gauge> => "ddl_indexes_pending",
            "Indexes that have yet to be built beside the stream";
        index_builds: Family<OutcomeLabels, Counter> => "ddl_index_builds",
            "Attempts to build an index beside the stream, by outcome";
    }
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

impl Metrics {
    pub fn index_builds(&self) -> IndexBuildMetrics {
        let count = |outcome| {
            let stream = self.stream.clone();
            (self.families.ddl.index_builds).get_or_create_owned(&OutcomeLabels { stream, outcome })
        };
        let stream = self.stream.clone();
        IndexBuildMetrics {
            pending: (self.families.ddl.indexes_pending)
                .get_or_create_owned(&StreamLabels { stream }),
            built: count("built"),
            failed: count("failed"),
            interrupted: count("interrupted"),
        }
    }
}

impl LaneMetrics {
    pub fn ddl(&self) -> DdlMetrics {
        DdlMetrics {
            changes: self.families.ddl.changes.get_or_create_owned(&self.labels),
            reports: self.families.ddl.reports.get_or_create_owned(&self.labels),
            copies: self.families.ddl.copies.get_or_create_owned(&self.labels),
            running: self.families.ddl.running.get_or_create_owned(&self.labels),
        }
    }
}

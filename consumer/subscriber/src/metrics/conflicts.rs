//! Metrics of apply conflicts and tombstones.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_apply::resolution::ConflictType;
use walbraid_schemas::metric_set;

use super::{LaneLabels, LaneMetrics};

metric_set! {
    pub(super) struct ConflictFamilies {
        conflicts: Family<Vec<(&'static str, String)>, Counter> => "conflicts",
            "Apply conflicts, by type";
        tombstones: Family<LaneLabels, Gauge> => "tombstones",
            "Tombstones in the subscriber's database";
    }
}

impl LaneMetrics {
    /// The lane's counter for one type of conflict.
    pub fn conflicts(&self, conflict: ConflictType) -> Counter {
        self.families.conflicts.conflicts.get_or_create_owned(&vec![
            ("stream", self.labels.stream.clone()),
            ("lane", self.labels.lane.to_string()),
            ("type", conflict.name().to_owned()),
        ])
    }

    pub fn tombstones(&self) -> Gauge {
        self.families
            .conflicts
            .tombstones
            .get_or_create_owned(&self.labels)
    }
}

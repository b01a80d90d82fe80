//! Metrics of apply conflicts and tombstones.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_apply::resolution::ConflictType;

use super::{LaneLabels, LaneMetrics};

#[derive(Clone, Debug, Default)]
pub(super) struct ConflictFamilies {
    conflicts: Family<Vec<(&'static str, String)>, Counter>,
    tombstones: Family<LaneLabels, Gauge>,
}

impl ConflictFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "conflicts",
            "Apply conflicts, by type",
            self.conflicts.clone(),
        );
        let help = "Tombstones in the subscriber's database";
        registry.register("tombstones", help, self.tombstones.clone());
    }
}

impl LaneMetrics {
    /// The lane's counter for one type of conflict.
    #[doc(hidden)]
    pub fn conflicts(&self, conflict: ConflictType) -> Counter {
        self.conflicts.conflicts.get_or_create_owned(&vec![
            ("stream", self.labels.stream.clone()),
            ("lane", self.labels.lane.to_string()),
            ("type", conflict.name().to_owned()),
        ])
    }

    #[doc(hidden)]
    pub fn tombstones(&self) -> Gauge {
        self.conflicts.tombstones.get_or_create_owned(&self.labels)
    }
}

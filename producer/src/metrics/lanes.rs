//! Metrics of routing: how evenly the lanes are used, and how often they wait for each other.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_schemas::lanes::LaneInfo;

type ByLane = Family<[(&'static str, u64); 1], Counter>;

#[derive(Debug, Clone, Default)]
pub(crate) struct ProducerLaneMetrics {
    pub(crate) count: Gauge,
    transactions: ByLane,
    bytes: ByLane,
    dependencies: Family<[(&'static str, &'static str); 1], Counter>,
    barriers: Counter,
}

/// The counters of one lane.
pub(crate) struct LaneCounters {
    pub(crate) transactions: Counter,
    pub(crate) bytes: Counter,
}

impl ProducerLaneMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("lanes", "Lanes that are written", self.count.clone());
        let help = "Transactions and other chain links written to a lane";
        registry.register("lane_transactions", help, self.transactions.clone());
        let help = "Bytes of records written to a lane";
        registry.register("lane_bytes", help, self.bytes.clone());
        let help = "Dependencies of transactions on other lanes";
        registry.register("cross_lane_dependencies", help, self.dependencies.clone());
        let help = "Transactions that wait for all lanes";
        registry.register("barriers", help, self.barriers.clone());
        self.of_lane(0);
        for cause in walbraid_schemas::lanes::Cause::ALL {
            drop(self.dependencies.get_or_create(&[("cause", cause.name())]));
        }
    }

    pub(crate) fn of_lane(&self, lane: u32) -> LaneCounters {
        let labels = [("lane", lane.into())];
        LaneCounters {
            transactions: self.transactions.get_or_create(&labels).clone(),
            bytes: self.bytes.get_or_create(&labels).clone(),
        }
    }

    /// Counts the waits in the last part of a link.
    pub(crate) fn wrote(&self, info: &LaneInfo) {
        self.barriers.inc_by(info.barrier.into());
        for dependency in &info.after {
            let labels = [("cause", dependency.cause.name())];
            self.dependencies.get_or_create(&labels).inc();
        }
    }
}

//! Metrics of routing: how evenly the lanes are used, and how often they wait for each other.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::metric_set;

type ByLane = Family<[(&'static str, u64); 1], Counter>;

metric_set! {
    pub(crate) struct ProducerLaneMetrics {
        pub(crate) count: Gauge => "lanes", "Lanes that are written";
        transactions: ByLane => "lane_transactions",
            "Transactions and other chain links written to a lane";
        bytes: ByLane => "lane_bytes", "Bytes of records written to a lane";
        dependencies: Family<[(&'static str, &'static str); 1], Counter>
            => "cross_lane_dependencies",
            "Dependencies of transactions on other lanes";
        barriers: Counter => "barriers", "Transactions that wait for all lanes";
    }
}

/// The counters of one lane.
pub(crate) struct LaneCounters {
    pub(crate) transactions: Counter,
    pub(crate) bytes: Counter,
}

impl ProducerLaneMetrics {
    /// Creates the series that are exposed before anything is counted.
    pub(super) fn create_series(&self) {
        self.of_lane(0);
        for cause in walbraid_schemas::envelope::lanes::Cause::ALL {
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

//! Dependencies between lanes, for Prometheus.

use std::collections::BTreeMap;
use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_apply::engine::{Engine, WaitCount, WaitReason};
use walbraid_schemas::metric_set;

use super::tables::{SeriesLabels, TableSeries};
use crate::metrics::LaneLabels;

#[derive(Clone, Debug, Default, EncodeLabelSet, Eq, Hash, PartialEq)]
pub(super) struct WaitLabels {
    stream: String,
    lane: u32,
    table: Arc<str>,
    cause: &'static str,
}

metric_set! {
    /// The metrics of all lanes.
    pub(super) struct CrossLaneFamilies {
        transactions: Family<WaitLabels, Counter> => "cross_lane_transactions",
            "Transactions that depend on another lane, by table and cause";
        waits: Family<WaitLabels, Counter> => "cross_lane_waits",
            "Times that a lane could apply nothing until another lane advanced";
        waited_ms: Family<WaitLabels, Counter> => "cross_lane_wait_milliseconds",
            "Time that a lane spent waiting for other lanes";
        current_ms: Family<LaneLabels, Gauge> => "cross_lane_blocked_milliseconds",
            "How long the lane's oldest transaction has been waiting for another lane";
    }
}

impl CrossLaneFamilies {
    /// Adds what the engine has counted beyond `reported`.
    pub(super) fn count(
        &self,
        lane: &LaneLabels,
        engine: &Engine,
        reported: &mut BTreeMap<WaitReason, WaitCount>,
        tables: &TableSeries,
    ) {
        for (reason, now) in engine.lane_waits() {
            let before = reported.insert(reason.clone(), *now);
            let counts = |one: &WaitCount| (one.transactions, one.waits, one.waited_ms);
            // The series of a dropped table must not return.
            if before.as_ref().map(counts) == Some(counts(now)) {
                continue;
            }
            let before = before.unwrap_or_default();
            let labels = WaitLabels {
                stream: lane.stream.clone(),
                lane: lane.lane,
                table: reason.table.as_deref().unwrap_or_default().into(),
                cause: reason.cause,
            };
            for (family, now, before) in [
                (&self.transactions, now.transactions, before.transactions),
                (&self.waits, now.waits, before.waits),
                (&self.waited_ms, now.waited_ms, before.waited_ms),
            ] {
                family
                    .get_or_create(&labels)
                    .inc_by(now.saturating_sub(before));
            }
            if let Some(table) = &reason.table {
                tables.add(&lane.stream, table, SeriesLabels::Wait(labels));
            }
        }
    }

    pub(super) fn remove(&self, labels: &WaitLabels) {
        for family in [&self.transactions, &self.waits, &self.waited_ms] {
            family.remove(labels);
        }
    }

    pub(super) fn set_blocked(&self, lane: &LaneLabels, ms: u64) {
        self.current_ms
            .get_or_create(lane)
            .set(ms.try_into().unwrap_or(i64::MAX));
    }

    /// Creates one series of each metric.
    #[cfg(test)]
    pub(super) fn expose(&self, lane: &LaneLabels) {
        for family in [&self.transactions, &self.waits, &self.waited_ms] {
            family.get_or_create_owned(&WaitLabels::default());
        }
        self.set_blocked(lane, 0);
    }
}

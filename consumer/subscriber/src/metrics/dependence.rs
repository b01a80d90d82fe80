//! What the analyzer found, for Prometheus: the counts of `walbraid explain` as counters.
//!
//! The engine counts; here the difference to the last look is added, so that the counters go on
//! when another engine begins to count.

mod cross_lane;
mod tables;

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use walbraid_apply::dependency::analyzer::Dependence;
use walbraid_apply::dependency::footprint::SpaceId;
use walbraid_apply::engine::{Engine, Tally, WaitCount, WaitReason};
use walbraid_apply::keyplan::reason::SerialReason;
use walbraid_schemas::metric_set;

use self::cross_lane::CrossLaneFamilies;
use self::tables::{SeriesLabels, TableSeries};
use super::LaneLabels;

/// A lane and what was found of a transaction.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct DependenceLabels {
    stream: String,
    lane: u32,
    dependence: &'static str,
}

/// A lane and a key.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct KeyLabels {
    stream: String,
    lane: u32,
    key: Arc<str>,
}

/// A lane, a table and why it was serial.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct SerialLabels {
    stream: String,
    lane: u32,
    table: Arc<str>,
    reason: &'static str,
}

metric_set! {
    /// The counters of all lanes.
    pub(super) struct DependenceFamilies {
        transactions: Family<DependenceLabels, Counter> => "dependence_transactions",
            "Transactions by result of dependency analysis; IN_ORDER: one worker, no analysis";
        waits: Family<KeyLabels, Counter> => "waits",
            "Transactions that waited for an earlier one, by conflict key";
        serial: Family<SerialLabels, Counter> => "serial_transactions",
            "Transactions applied serially, by table and reason";
        busy: Family<LaneLabels, Counter> => "busy_microseconds",
            "Time that workers spent on committed transactions";
        serial_time: Family<LaneLabels, Counter> => "serial_microseconds",
            "Time of several workers that could not overlap with earlier transactions";
        late: Family<LaneLabels, Counter> => "late_changes",
            "Changes that depended on an earlier, uncommitted change";
        cross_lane: CrossLaneFamilies;
        tables: TableSeries;
    }
}

/// The counters of a lane, and what of an engine's counts is in them.
#[derive(Debug)]
pub struct DependenceMetrics {
    families: DependenceFamilies,
    labels: LaneLabels,
    told: ReportedTally,
}

#[derive(Debug, Default)]
struct ReportedTally {
    transactions: HashMap<&'static str, u64>,
    waits: HashMap<SpaceId, u64>,
    serial: HashMap<(SpaceId, SerialReason), u64>,
    busy_us: u64,
    serial_us: u64,
    late_changes: u64,
    cross_lane: BTreeMap<WaitReason, WaitCount>,
}

impl DependenceMetrics {
    pub(super) fn new(families: &DependenceFamilies, labels: LaneLabels) -> Self {
        Self {
            families: families.clone(),
            labels,
            told: ReportedTally::default(),
        }
    }

    /// Counts the engine's new dependencies on other lanes.
    pub fn count_lanes(&mut self, engine: &Engine) {
        let reported = &mut self.told.cross_lane;
        self.families
            .cross_lane
            .count(&self.labels, engine, reported, &self.families.tables);
    }

    /// Sets how long the engine has been waiting for another lane.
    pub fn set_blocked(&self, ms: u64) {
        self.families.cross_lane.set_blocked(&self.labels, ms);
    }

    /// Counts what is new.
    pub fn count(&mut self, tally: &Tally) {
        let Self {
            families,
            labels: LaneLabels { stream, lane },
            told,
        } = self;
        let lane = *lane;
        let named = Dependence::ALL.iter().map(|dependence| dependence.name());
        let looked_at = named.zip(tally.transactions);
        for (dependence, now) in looked_at.chain([("IN_ORDER", tally.in_order)]) {
            add(&mut told.transactions, dependence, now, |new| {
                let stream = stream.clone();
                let labels = DependenceLabels {
                    stream,
                    lane,
                    dependence,
                };
                families.transactions.get_or_create(&labels).inc_by(new);
            });
        }
        for (space, waited) in tally.keys() {
            add(&mut told.waits, space, waited.transactions, |new| {
                let labels = KeyLabels {
                    stream: stream.clone(),
                    lane,
                    key: waited.key.name.to_string().into(),
                };
                families.waits.get_or_create(&labels).inc_by(new);
                (families.tables).add(stream, &waited.key.table_name, SeriesLabels::Key(labels));
            });
        }
        for (space, reason, serial) in tally.serial() {
            let of = (space, reason.clone());
            add(&mut told.serial, of, serial.transactions, |new| {
                let table = serial.of.as_ref().map(|of| of.table_name.to_string());
                let labels = SerialLabels {
                    stream: stream.clone(),
                    lane,
                    table: table.unwrap_or_default().into(),
                    reason: reason.name(),
                };
                families.serial.get_or_create(&labels).inc_by(new);
                if let Some(of) = &serial.of {
                    (families.tables).add(stream, &of.table_name, SeriesLabels::Serial(labels));
                }
            });
        }
        for (family, now, before) in [
            (&families.busy, tally.busy_us, &mut told.busy_us),
            (&families.serial_time, tally.serial_us, &mut told.serial_us),
            (&families.late, tally.late_changes, &mut told.late_changes),
        ] {
            let new = now - std::mem::replace(before, now);
            family.get_or_create(&self.labels).inc_by(new);
        }
    }
}

fn add<K: Eq + Hash>(told: &mut HashMap<K, u64>, key: K, now: u64, count: impl FnOnce(u64)) {
    let before = told.entry(key).or_default();
    if now > *before {
        count(now - *before);
        *before = now;
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;
    use walbraid_apply::resolution::ConflictType;

    use super::*;
    use crate::metrics::Metrics;
    use crate::metrics::table_sync::CopySample;
    use walbraid_reader::error::Cause;

    #[test]
    fn alerts_and_dashboard_ask_for_what_is_exposed() {
        const ASKING: [&str; 2] = [
            include_str!("../../../../compose/monitoring/alerts.yaml"),
            include_str!("../../../../compose/monitoring/dashboard.json"),
        ];
        let mut registry = Registry::default();
        let lane = Metrics::new("shop", &mut registry).lane(0);
        // What has labels of its own is exposed once it has counted.
        lane.retried(Cause::Lock);
        lane.conflicts(ConflictType::InsertExists).inc();
        lane.tombstones().set(1);
        let copy = CopySample {
            table: "public.t".to_owned(),
            state: "copying",
            rows: 1,
            bytes: 1,
            time_left: Some(std::time::Duration::ZERO),
            failures: 0,
        };
        lane.copies.replace("shop", [copy]);
        let LaneLabels {
            stream,
            lane: number,
        } = lane.labels.clone();
        let families = &lane.families.dependence;
        families.cross_lane.expose(&lane.labels);
        families.busy.get_or_create_owned(&lane.labels);
        families.waits.get_or_create_owned(&KeyLabels {
            stream: stream.clone(),
            lane: number,
            key: "a\"b\\c\n".into(),
        });
        families.serial.get_or_create_owned(&SerialLabels {
            stream,
            lane: number,
            table: "a\"b\\c\n".into(),
            reason: "",
        });
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        assert_eq!(text.matches(r#"="a\"b\\c\n""#).count(), 2, "{text}");
        let words = ASKING
            .iter()
            .flat_map(|asking| asking.split(|letter| !matches!(letter, 'a'..='z' | '_')))
            .filter(|word| word.starts_with("walbraid_"));
        // The producer, the export, the status page and the scrub have their own.
        let others = [
            "walbraid_producer_",
            "walbraid_export_",
            "walbraid_stream_",
            "walbraid_scrub_",
        ];
        for name in words.filter(|word| !others.iter().any(|other| word.starts_with(other))) {
            assert!(
                text.contains(&format!("\n{name}{{")),
                "{name} is not in\n{text}"
            );
        }
    }
}

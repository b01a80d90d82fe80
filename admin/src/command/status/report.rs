//! The state of a whole stream at one moment.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use indicatif::HumanBytes;
use walbraid_producer::log::reader::LaneEnd;
use walbraid_schemas::error::Reason;
use walbraid_schemas::{Lsn, Stop};

use super::durations::describe_lag;
use super::export::ExportReport;
use super::failover::FailoverReport;
use super::lane::LaneReport;
use super::retention::RetentionReport;
use super::silence::ProducerLag;
use super::standby::StandbyReport;
use super::{PublisherStatus, SubscriberStatus};
use crate::config::Config;
use crate::servers::stream_slot;
use crate::stream::lifecycle::{StreamEnding, StreamPhase, UnfinishedSwitch};
use crate::stream::pending_clone::AwaitedClone;
use crate::stream::stream_state::{StreamAnswer, StreamState};

/// The answers of all servers. A server that is not configured or not reachable has no part.
pub struct StreamReport<'a> {
    pub config: &'a Config,
    /// The publisher's clock, or this host's if the publisher was not queried.
    pub(super) now: SystemTime,
    /// A stage with a longer lag is a problem. Zero for no limit.
    pub lag_limit: Duration,
    pub(super) producer_lag: Option<ProducerLag>,
    pub(super) export_lag: Option<Duration>,
    pub state: StreamState,
    /// The end of each lane.
    pub(super) ends: Result<Vec<LaneEnd>, Stop>,
    pub lanes: Vec<LaneReport>,
    pub publisher: Option<PublisherStatus>,
    pub subscriber: Option<SubscriberStatus>,
    pub export: Option<ExportReport>,
    pub failover: FailoverReport,
    pub standby: Option<StandbyReport>,
    /// `None` if the topic's settings cannot be read.
    pub retention: Option<RetentionReport>,
    pub(super) awaited_clone: Option<AwaitedClone>,
    /// Why the registry cannot be used, if it cannot.
    pub(super) registry_away: Option<Stop>,
    /// The errors of the servers that failed.
    pub away: Vec<Stop>,
}

impl StreamReport<'_> {
    /// The side that the stream has, and that this configuration has no URL for.
    pub(super) fn unqueried_side(&self) -> Option<&'static str> {
        if !self.config.sides.publisher {
            Some("publisher")
        } else if !self.config.sides.subscriber && self.config.lone_export().is_none() {
            Some("subscriber")
        } else {
            None
        }
    }

    /// The switch that is running or was interrupted, if the subscriber has answered.
    pub fn switch(&self) -> Option<&UnfinishedSwitch> {
        match &self.subscriber.as_ref()?.phase {
            StreamPhase::Switching(switch) => Some(switch),
            _ => None,
        }
    }

    /// How the stream has ended, if the subscriber says that it has.
    pub(super) fn ending(&self) -> Option<&StreamEnding> {
        match &self.subscriber.as_ref()?.phase {
            StreamPhase::Ended(ending) => Some(ending),
            _ => None,
        }
    }

    pub(super) fn name_phase(&self) -> Option<&'static str> {
        let awaiting = self.awaited_clone.clone().map(StreamPhase::AwaitingClone);
        let stored = self.subscriber.as_ref().map(|one| &one.phase);
        stored.or(awaiting.as_ref()).map(StreamPhase::name)
    }

    /// The end of the last transaction in the topic.
    pub fn topic_lsn(&self) -> Option<Lsn> {
        self.lanes.iter().filter_map(|lane| lane.link_lsn).max()
    }

    /// The name of the server that holds the stream's slot.
    pub(super) fn name_slot_server(&self) -> &'static str {
        match stream_slot::is_on_standby(self.config) {
            true => "standby",
            false => "publisher",
        }
    }

    /// The WAL that is kept for the stream's slot.
    pub fn retained_bytes(&self) -> Option<u64> {
        let publisher = self.publisher.as_ref()?;
        let restart_lsn = self.state.slot.as_ref()?.row.as_ref()?.restart_lsn?;
        Some(publisher.lsn.0.saturating_sub(restart_lsn.0))
    }

    /// The largest value of all lanes, if each has one.
    fn find_largest(&self, value: fn(&LaneReport) -> Option<u64>) -> Option<u64> {
        let values: Option<Vec<u64>> = self.lanes.iter().map(value).collect();
        values?.into_iter().max()
    }

    pub fn lag_ms(&self) -> Option<u64> {
        self.find_largest(LaneReport::lag_ms)
    }

    /// The lag of the slowest lane, or of an export without a subscriber.
    pub fn describe_lag(&self) -> String {
        if self.config.lone_export().is_none() {
            let lag = self.lag_ms().map(Duration::from_millis);
            return describe_lag(lag, self.find_largest(LaneReport::lag_bytes));
        }
        let export = self.export.as_ref();
        match export.and_then(|export| export.measure_lag(self.topic_lsn())) {
            Some(bytes) => format!("{} behind the topic", HumanBytes(bytes)),
            None => "unknown".to_owned(),
        }
    }

    /// The topic's limits, and the share of them that each reader uses.
    pub fn describe_retention(&self) -> String {
        let retention = self.retention.as_ref();
        retention.map_or_else(|| "unknown".to_owned(), RetentionReport::describe)
    }

    /// One warning for each reader whose records may soon expire.
    pub fn list_retention_warnings(&self) -> Vec<Reason> {
        let retention = self.retention.as_ref();
        retention.map_or_else(Vec::new, RetentionReport::list_warnings)
    }

    pub(super) fn is_catching_up(&self) -> Option<bool> {
        Some(self.state.slot.as_ref()?.is_catching_up)
    }

    pub fn describe_producer(&self) -> &'static str {
        match self.state.is_producer_alive() {
            StreamAnswer::Yes if self.lanes.iter().any(|lane| lane.silent.is_some()) => {
                "connected, but not writing"
            }
            StreamAnswer::Yes if self.is_catching_up() == Some(true) => {
                "running, catching up through SQL"
            }
            StreamAnswer::Yes => "running",
            StreamAnswer::No => "not running",
            StreamAnswer::Unknown => "unknown",
        }
    }

    /// For example "4 lanes in total order: 3 running, 1 stopped". `None` for a single lane.
    /// No order is in force until a consumer has started.
    pub fn summarize_lanes(&self) -> Option<String> {
        let mut states = BTreeMap::<&str, usize>::new();
        for lane in &self.lanes {
            *states.entry(lane.state().name()).or_default() += 1;
        }
        let describe = |(state, count)| format!("{count} {state}");
        let states = Vec::from_iter(states.iter().map(describe)).join(", ");
        let has_started = self.lanes.iter().any(|lane| lane.row.member.is_some());
        let subscriber = self.subscriber.as_ref().filter(|_| has_started);
        let order = subscriber.map(|one| one.order.name());
        let order = order.map_or(String::new(), |order| format!(" in {order} order"));
        let count = self.lanes.len();
        (count > 1).then(|| format!("{count} lanes{order}: {states}"))
    }
}

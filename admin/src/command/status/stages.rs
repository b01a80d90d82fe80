//! How long committed work has waited for each stage: the producer, the consumer and the export.
//!
//! A reader's lag is the age of the first transaction in the topic that it has not passed. The age
//! of the last one that it has passed is an upper bound, which saves the search while it is small.
//! Ages are measured by the publisher's clock if the publisher was queried.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use serde_json::{Map, Value};
use tokio::time::timeout;
use walbraid_reader::log::transactions::survey::TopicSurvey;
use walbraid_schemas::{Incarnation, Lsn};

use super::durations::{count_millis, describe_time};
use super::lane::LaneReport;
use super::report::StreamReport;
use super::silence::measure_age;
use crate::servers::startup::refusal::PATIENCE;

/// The default of `--max-lag`. The shipped alerts have the same limit.
pub(crate) const DEFAULT_LAG_LIMIT: Duration = Duration::from_secs(60);

/// An upper bound of a lag is replaced by its exact value from here on.
const BOUND_MAX: Duration = Duration::from_secs(5);

impl StreamReport<'_> {
    /// The lag of each stage that the stream has, by its stable name. `None` if it is unknown.
    pub fn list_stage_lags(&self) -> Vec<(&'static str, Option<Duration>)> {
        let mut lags = vec![("producer", self.producer_lag.map(|lag| lag.waited))];
        if self.config.lone_export().is_none() {
            let wait = |lane: &LaneReport| lane.measure_wait(self.now);
            let waits: Option<Vec<Duration>> = self.lanes.iter().map(wait).collect();
            lags.push(("consumer", waits.and_then(|all| all.into_iter().max())));
        }
        if self.config.export.is_some() {
            lags.push(("export", self.export_lag));
        }
        lags
    }

    /// Such as "producer 0 ms, consumer 1.5 s".
    pub fn describe_stage_lags(&self) -> String {
        let describe = |(stage, lag): (&str, Option<Duration>)| {
            let time = lag.map_or_else(|| "unknown".to_owned(), describe_time);
            format!("{stage} {time}")
        };
        Vec::from_iter(self.list_stage_lags().into_iter().map(describe)).join(", ")
    }

    pub(super) fn stage_lags_to_json(&self) -> Value {
        let mut members = Map::new();
        let absent = ["consumer", "export"].map(|stage| (stage, None));
        for (stage, lag) in absent.into_iter().chain(self.list_stage_lags()) {
            members.insert(stage.to_owned(), lag.map(count_millis).into());
        }
        members.into()
    }

    /// Finds the transactions that the lanes and the export are to pass next. If a search fails,
    /// the upper bound stays.
    pub(super) async fn read_reader_lags(&mut self) {
        let next_times = join_all(self.lanes.iter().map(|lane| self.date_lane_backlog(lane)));
        let (next_times, export_lag) = tokio::join!(next_times, self.measure_export_lag());
        for (lane, time) in self.lanes.iter_mut().zip(next_times) {
            lane.next_commit_time = time;
        }
        self.export_lag = export_lag;
    }

    fn survey_topic(&self, incarnation: Incarnation) -> TopicSurvey<'_> {
        TopicSurvey {
            config: &self.config.consumer.kafka,
            incarnation,
            lane_count: self.lane_count(),
        }
    }

    async fn date_lane_backlog(&self, lane: &LaneReport) -> Option<SystemTime> {
        let survey = self.survey_topic(self.subscriber.as_ref()?.stream.incarnation);
        let (number, seen) = (lane.row.lane, lane.seen());
        let is_small = (lane.measure_wait(self.now)).is_some_and(|bound| bound < BOUND_MAX);
        let found = if lane.link_lsn <= Some(seen) {
            return None;
        } else if !lane.delay.is_zero() {
            // The delay counts from the commit time, also that of a forwarded transaction.
            let unapplied = Lsn(seen.0 + 1)..=Lsn(u64::MAX);
            timeout(PATIENCE, survey.find_commit_time(number, unapplied)).await
        } else if is_small {
            return None;
        } else {
            timeout(PATIENCE, survey.date_next_link(number, seen)).await
        };
        Some(found.ok()?.ok()?.unwrap_or(self.now))
    }

    async fn measure_export_lag(&self) -> Option<Duration> {
        let (exported_lsn, commit_time) = self.export.as_ref()?.position()?;
        let age = |time: SystemTime| measure_age(self.now, time);
        let bound = commit_time.map(age);
        if self.topic_lsn()? <= exported_lsn {
            return Some(Duration::ZERO);
        } else if bound.is_some_and(|bound| bound < BOUND_MAX) {
            return bound;
        }
        let newest = self.ends.as_ref().ok()?.first()?.newest.as_ref()?;
        let survey = self.survey_topic(newest.envelope.incarnation);
        let behind = (self.lanes.iter()).filter(|lane| lane.link_lsn > Some(exported_lsn));
        let searches = behind.map(|lane| survey.date_next_link(lane.row.lane, exported_lsn));
        let Ok(found) = timeout(PATIENCE, join_all(searches)).await else {
            return bound;
        };
        let Ok(times) = found.into_iter().collect::<Result<Vec<_>, _>>() else {
            return bound;
        };
        Some(
            times
                .into_iter()
                .flatten()
                .min()
                .map_or(Duration::ZERO, age),
        )
    }
}

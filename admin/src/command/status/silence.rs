//! How long the publisher's WAL has waited for the producer, and whether the producer is silent.
//!
//! Records prove no progress, because sequence values and forced heartbeats repeat their position.
//! The producer's watermark gives the lag, by the publisher's clock alone. Without one, as after a
//! restart or from an earlier release, the age of the topic's position is an upper bound.
//!
//! A position is also old if nothing happened for a while. So unless the producer itself reports a
//! backlog, it is asked for a heartbeat and watched for a moment before anything is said of it.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, timeout};
use walbraid_producer::config::Intervals;
use walbraid_producer::log::reader::{self, LaneEnd};
use walbraid_reader::log::transactions::survey::{TopicSurvey, read_commit_time};
use walbraid_schemas::{Body, Lsn};

use super::PublisherStatus;
use crate::config::Config;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::progress::wake_producer;

/// The watermark of a producer without a backlog can be this old.
const WATERMARK_AGE_MAX: Duration = Duration::from_secs(6);

/// A newest record that is older is not the word of a producer that is well, unless it is told to
/// write more seldom; then a heartbeat may be late by that much.
const OLD: Duration = Duration::from_secs(15);
const LATE: Duration = Duration::from_secs(5);

/// How long a producer that is well takes to follow the WAL, and how often that is looked at.
const MOMENT: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(500);

/// The age from which on a lane's newest record is old.
fn old(heartbeat_interval_ms: u64) -> Duration {
    OLD.max(Duration::from_millis(heartbeat_interval_ms) + LATE)
}

/// The producer's part of the lag.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct ProducerLag {
    /// For how long the oldest WAL that is not in the topic has waited.
    pub(super) waited: Duration,
    /// For how long the producer has written nothing, if it should have.
    pub(super) silent: Option<Duration>,
}

pub(super) fn measure_age(now: SystemTime, since: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

/// Measures the lag at the end of lane 0, which follows all lanes. `None` if that has no record.
pub(super) async fn measure_producer(
    config: &Config,
    publisher: &PublisherStatus,
    end: &LaneEnd,
    is_running: bool,
) -> Option<ProducerLag> {
    if end.published_lsn >= Some(publisher.lsn) {
        return Some(ProducerLag::default());
    }
    let quiet = measure_age(SystemTime::now(), end.newest.as_ref()?.written_at?);
    let (waited, noise) = match publisher.watermark {
        Some(watermark) => (measure_age(publisher.now, watermark), WATERMARK_AGE_MAX),
        None if is_running => {
            let age = measure_position_age(config, publisher.now, end).await;
            (
                age.unwrap_or(quiet),
                old(config.producer.intervals.heartbeat_interval_ms),
            )
        }
        None => (quiet, Duration::ZERO),
    };
    let mut lag = ProducerLag::default();
    if waited < noise {
        return Some(lag);
    }
    let is_silent =
        is_running && waited.min(quiet) >= old(config.producer.intervals.heartbeat_interval_ms);
    if is_silent || is_running && publisher.watermark.is_none() {
        let (is_current, has_written) = watch_lane(config, publisher.lsn, end).await?;
        if is_current {
            return Some(lag);
        }
        lag.silent = (is_silent && !has_written).then_some(quiet + MOMENT);
    }
    lag.waited = waited;
    Some(lag)
}

/// The time since the lane's newest transaction committed, or since heartbeats last advanced.
async fn measure_position_age(config: &Config, now: SystemTime, end: &LaneEnd) -> Option<Duration> {
    let envelope = &end.newest.as_ref()?.envelope;
    if let Body::Part(part) = &envelope.body
        && part.origin.is_none()
    {
        return Some(measure_age(now, read_commit_time(part)?));
    }
    let survey = TopicSurvey {
        config: &config.consumer.kafka,
        incarnation: envelope.incarnation,
        lane_count: 1,
    };
    let dating = timeout(PATIENCE, survey.date_position(0, end.published_lsn?));
    Some(measure_age(now, Box::pin(dating).await.ok()?.ok()??))
}

/// Returns whether lane 0 reaches `wal` within a moment, and whether it gets any record.
async fn watch_lane(config: &Config, wal: Lsn, end: &LaneEnd) -> Option<(bool, bool)> {
    wake_producer(config, "walbraid status").await;
    let until = Instant::now() + MOMENT;
    loop {
        tokio::time::sleep(LOOK).await;
        let now = reader::inspect_within(&config.producer.kafka, PATIENCE).await;
        let now = now.ok()?;
        let is_current = now.published_lsn >= Some(wal);
        if is_current || Instant::now() >= until {
            return Some((is_current, now.offsets.end > end.offsets.end));
        }
    }
}

/// The silence without the publisher: even an idle producer writes heartbeats.
pub(super) fn of_topic(intervals: &Intervals, end: &LaneEnd) -> Option<Duration> {
    let age = end.newest.as_ref()?.written_at?.elapsed().ok()?;
    let idle = Duration::from_millis(intervals.heartbeat_idle_interval_ms);
    (age > idle + old(intervals.heartbeat_interval_ms)).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_that_is_told_to_write_seldom_is_not_silent() {
        let check = |heartbeat_interval_ms, seconds| {
            assert_eq!(old(heartbeat_interval_ms), Duration::from_secs(seconds));
        };
        check(1_000, 15);
        check(3_600_000, 3_605);
    }
}

//! Whether a producer that runs adds nothing to the log, though the publisher's WAL goes on.
//!
//! One that is well follows the WAL: it writes what is committed, or a heartbeat after each
//! `producer.heartbeat_interval_ms`.
//! One that waits for Kafka or for the registry to take something writes nothing and keeps its
//! slot, so that everything else looks well; why it waits only its own log knows.
//!
//! A log is also old when nothing happened for a while. So one that is behind the WAL is watched
//! for a moment before anything is said of it.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use walbraid_producer::config::Intervals;
use walbraid_producer::log::reader::{self, LaneEnd};
use walbraid_schemas::Lsn;

use crate::config::Config;
use crate::startup::refusal::PATIENCE;
use crate::subscriber::progress::wake_producer;

/// A newest record that is older is not the word of a producer that is well, unless it is told to
/// write more seldom; then a heartbeat may be late by that much.
const OLD: Duration = Duration::from_secs(15);
const LATE: Duration = Duration::from_secs(5);

/// How long a producer that is well takes to follow the WAL, and how often that is looked at.
const MOMENT: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(500);

/// The age from which on a lane's newest record is old.
fn old(intervals: &Intervals) -> Duration {
    OLD.max(Duration::from_millis(intervals.heartbeat_interval_ms) + LATE)
}

/// For how long the producer has written nothing, if it should have.
pub(super) async fn of_producer(config: &Config, wal: Lsn, end: &LaneEnd) -> Option<Duration> {
    let (kafka, intervals) = (&config.producer.kafka, &config.producer.intervals);
    let newest = end.newest.as_ref()?;
    let age = SystemTime::now().duration_since(newest.written_at?).ok()?;
    let is_behind = end.published_lsn.is_none_or(|published| published < wal);
    if age < old(intervals) || !is_behind {
        return None;
    }
    wake_producer(config, "walbraid status").await;
    let until = Instant::now() + MOMENT;
    while Instant::now() < until {
        tokio::time::sleep(LOOK).await;
        let now = reader::inspect_within(kafka, PATIENCE).await.ok()?;
        if now.offsets.end > end.offsets.end {
            return None;
        }
    }
    Some(age + MOMENT)
}

/// The same without the publisher: even an idle producer writes heartbeats.
pub(super) fn of_topic(intervals: &Intervals, end: &LaneEnd) -> Option<Duration> {
    let age = end.newest.as_ref()?.written_at?.elapsed().ok()?;
    let idle = Duration::from_millis(intervals.heartbeat_idle_interval_ms);
    (age > idle + old(intervals)).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_that_is_told_to_write_seldom_is_not_silent() {
        let check = |heartbeat_interval_ms, seconds| {
            let intervals = Intervals {
                heartbeat_interval_ms,
                ..Intervals::default()
            };
            assert_eq!(old(&intervals), Duration::from_secs(seconds));
        };
        check(1_000, 15);
        check(3_600_000, 3_605);
    }
}

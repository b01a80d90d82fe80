//! One view of a stream, which decides "alive", "reached" and "drained" for all commands.
//!
//! A command reads the parts that its question needs, on its own sessions. The answers are pure
//! functions of those parts. Invariant: an answer that depends on a part that was not read is
//! [`StreamAnswer::Unknown`], never `Yes`.

mod backlog;
mod slot;

use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::table_sync::settled_holders;
use walbraid_producer::inspect;
use walbraid_producer::log::reader::LaneEnd;
use walbraid_schemas::{Body, Lsn, Notice, Stop};
use walbraid_subscriber::database::holder::Holder;
use walbraid_subscriber::store::lanes::status::{self, LaneStatus};
use walbraid_subscriber::store::streams::Stream;

pub(crate) use self::backlog::BacklogFinding;
pub(crate) use self::slot::SlotState;
use crate::servers::session::{OrStop, Session};
use crate::servers::subscriber::progress;

/// A consumer updates the rows of its lanes every second.
const ROW_AGE_MAX: Duration = Duration::from_secs(5);

/// The answer to a question about a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StreamAnswer {
    Yes,
    No,
    Unknown,
}

impl StreamAnswer {
    pub(crate) fn known(self) -> Option<bool> {
        (self != Self::Unknown).then_some(self == Self::Yes)
    }
}

impl From<bool> for StreamAnswer {
    fn from(is_true: bool) -> Self {
        if is_true { Self::Yes } else { Self::No }
    }
}

/// A WAL position of the publisher that the lanes are to reach.
pub(crate) struct WalTarget {
    pub(crate) lsn: Lsn,
    /// Positions past the end of the publisher's WAL: a restore or a failover has discarded them.
    discarded: Vec<Lsn>,
}

impl WalTarget {
    pub(crate) fn at(lsn: Lsn) -> Self {
        let discarded = Vec::new();
        Self { lsn, discarded }
    }

    /// The position after everything that the publisher has committed so far. `earlier` was read
    /// before this call.
    pub(crate) async fn read(publisher: &Session, earlier: &StreamState) -> Result<Self, Stop> {
        let lsn = inspect::committed_lsn(publisher).await;
        Ok(Self::at_end_of_wal(lsn.or_stop("publisher")?, earlier))
    }

    fn at_end_of_wal(lsn: Lsn, earlier: &StreamState) -> Self {
        let reached = earlier.lanes.iter().map(LaneStatus::reached_lsn);
        let discarded = reached.filter(|one| *one > lsn).collect();
        Self { lsn, discarded }
    }

    fn is_reached_by(&self, lane: &LaneStatus) -> bool {
        lane.reached_lsn() >= self.lsn && !self.discarded.contains(&lane.reached_lsn())
    }
}

/// The parts of a stream that were read from its servers.
#[derive(Default)]
pub struct StreamState {
    /// The lanes' rows. Empty if they were not read.
    pub lanes: Vec<LaneStatus>,
    /// The sessions that hold a lane, or wait at its stop.
    holders: Option<Vec<Holder>>,
    pub slot: Option<SlotState>,
    /// Everything that speaks against a drained stream.
    backlog: Option<Vec<BacklogFinding>>,
}

impl StreamState {
    /// Reads the lanes' rows, which can be a second old.
    pub(crate) async fn read_lanes(subscriber: &Session, stream: &str) -> Result<Self, Stop> {
        let lanes = status::read(subscriber, stream).await;
        Ok(Self {
            lanes: lanes?,
            ..Self::default()
        })
    }

    /// Reads the lanes' rows and their consumers.
    pub(crate) async fn read_consumers(subscriber: &Session, stream: &str) -> Result<Self, Stop> {
        let holders = settled_holders(subscriber, stream).await;
        Ok(Self {
            holders: Some(holders?),
            ..Self::read_lanes(subscriber, stream).await?
        })
    }

    /// Has the subscriber flush what the lanes before `lsn` have applied, and notes their progress.
    pub(crate) async fn flush_lanes(&mut self, subscriber: &Session, stream: &Stream, lsn: Lsn) {
        for row in self.lanes.iter_mut().filter(|row| row.reached_lsn() < lsn) {
            let flushed = progress::flushed(subscriber, stream, row.lane).await;
            row.flushed_lsn = row.flushed_lsn.max(flushed.unwrap_or_default());
            // Once one lane is behind, the progress of the others changes no answer.
            if row.flushed_lsn < lsn {
                break;
            }
        }
    }

    /// Whether a producer reads the slot.
    pub(crate) fn is_producer_alive(&self) -> StreamAnswer {
        let slot = self.slot.as_ref();
        slot.map_or(StreamAnswer::Unknown, |slot| slot.is_read().into())
    }

    /// Whether a consumer holds the lane. An added lane has no row until the consumer of lane 0
    /// reaches its start.
    pub(crate) fn is_consumer_alive(&self, lane: u32) -> StreamAnswer {
        let has_row = self.lanes.iter().any(|row| row.lane == lane);
        let held = if has_row { lane } else { 0 };
        let is_held = |holders: &Vec<Holder>| holders.iter().any(|one| one.lane == held).into();
        self.holders.as_ref().map_or(StreamAnswer::Unknown, is_held)
    }

    /// Says why the stream stands still, unless both processes are known to be at work in every
    /// lane. A process that cannot connect leaves no trace on the servers.
    pub(crate) fn describe_standstill(&self) -> Option<String> {
        let describe_absence =
            |process: &str| format!("the {process} is not running, or cannot connect");
        if self.is_producer_alive() != StreamAnswer::Yes {
            return Some(describe_absence("producer"));
        }
        if self.lanes.is_empty() {
            return Some(describe_absence("consumer"));
        }
        let stopped = self.lanes.iter().find(|row| row.stop_kind.is_some());
        let is_unheld = |row: &&LaneStatus| self.is_consumer_alive(row.lane) != StreamAnswer::Yes;
        let row = stopped.or_else(|| self.lanes.iter().find(is_unheld))?;
        let state = if row.stop_kind.is_some() {
            "is stopped"
        } else if row.state == "retrying" {
            "was retrying at its last report"
        } else {
            return Some(describe_absence("consumer"));
        };
        let cause = row.reason.as_ref().map(|one| format!(": {}", one.message));
        Some(format!(
            "lane {} {state}{}",
            row.lane,
            cause.unwrap_or_default()
        ))
    }

    /// Whether a lane has stopped at an error.
    pub(crate) fn has_stopped_lane(&self) -> bool {
        self.lanes.iter().any(|row| row.stop_kind.is_some())
    }

    /// Whether waiting can help: a consumer is alive, or was a moment ago and may be reconnecting.
    pub(crate) fn may_advance(&self) -> bool {
        self.lanes.iter().any(|row| {
            let is_released = matches!(row.state.as_str(), "idle" | "stopped");
            self.is_consumer_alive(row.lane) == StreamAnswer::Yes
                || !is_released && row.age < ROW_AGE_MAX
        })
    }

    /// Whether everything up to the target is durable on the subscriber, in all lanes.
    pub(crate) fn has_reached(&self, target: &WalTarget) -> StreamAnswer {
        if self.lanes.is_empty() {
            return StreamAnswer::Unknown;
        }
        (self.lanes.iter().all(|row| target.is_reached_by(row))).into()
    }

    /// The stopped lanes that end a wait for the target. A lane that stopped after the target does
    /// not hold up the other lanes, but it does hold up the table copies that follow.
    pub(crate) fn list_blocking_stops(&self, target: &WalTarget) -> Vec<&LaneStatus> {
        let is_reached = self.has_reached(target) == StreamAnswer::Yes;
        let stopped = self.lanes.iter().filter(|row| row.stop_kind.is_some());
        Vec::from_iter(stopped.filter(|row| is_reached || !target.is_reached_by(row)))
    }
}

/// The notice of a producer that stopped, if that is the lane's newest record.
pub(crate) fn find_notice(end: &LaneEnd) -> Option<&Notice> {
    match &end.newest.as_ref()?.envelope.body {
        Body::Notice(notice) => Some(notice),
        _ => None,
    }
}

/// Repeats `step` until it returns a value or fails.
pub(crate) async fn poll<T>(
    interval: Duration,
    mut step: impl AsyncFnMut() -> Result<Option<T>, Stop>,
) -> Result<T, Stop> {
    loop {
        if let Some(value) = step().await? {
            return Ok(value);
        }
        tokio::time::sleep(interval).await;
    }
}

/// Like [`poll`], but returns `None` after `timeout`. No step is canceled.
pub(crate) async fn poll_within<T>(
    timeout: Duration,
    interval: Duration,
    mut step: impl AsyncFnMut() -> Result<Option<T>, Stop>,
) -> Result<Option<T>, Stop> {
    let began = Instant::now();
    poll(interval, async || {
        let value = step().await?;
        Ok((value.is_some() || began.elapsed() >= timeout).then_some(value))
    })
    .await
}

#[cfg(test)]
pub(crate) mod tests;

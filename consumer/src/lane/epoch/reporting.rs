//! Reports an epoch's progress to the flusher, the lane's row, the metrics and the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use walbraid_apply::engine::{Engine, Extent, Large, Status};
use walbraid_apply::protocol::action::Report;
use walbraid_apply::schedule::retry_rule::Cause;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::worker::Peers;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::{Body, Envelope};
use walbraid_subscriber::diagnostics::explain::Statistics;
use walbraid_subscriber::diagnostics::recording::requests::EpochRecorder;
use walbraid_subscriber::store::lanes::state::{LaneRow, LaneState, unix_us};

use super::reader::LogReader;
use crate::lane::bundle_state::ReportedTotals;
use crate::lane::context::LaneContext;
use crate::lane::flusher::AppliedCommit;
use crate::worker::pool::WorkerPool;

/// How often the row and the metrics are brought up to date.
pub(super) const STATUS_MS: u64 = 200;

/// How often the log says how far a large transaction is.
const LARGE_MS: u64 = 10_000;

/// How often what transactions waited for is summed up.
const EXPLAIN_MS: u64 = 1_000;

/// How long a wait for another lane lasts before it becomes the reason in the lane's row.
const LANE_WAIT_MS: u64 = 1_000;

/// The channels on which the flusher receives what it writes to the subscriber.
pub(super) struct FlusherInputs {
    pub(super) applied: watch::Sender<AppliedCommit>,
    pub(super) row: watch::Sender<LaneRow>,
    /// Signals that `row` has passed a heartbeat.
    pub(super) heartbeats: watch::Sender<()>,
    pub(super) explained: watch::Sender<Statistics>,
    pub(super) recorder: EpochRecorder,
}

/// The reporter of an epoch.
pub(super) struct EpochReporter<'a> {
    lane: &'a LaneContext,
    flusher: FlusherInputs,
    workers: Arc<Peers>,
    /// The worker whose COMMIT returned last.
    last_worker: WorkerId,
    status_at: Instant,
    explained_at: Instant,
    /// When a large transaction began, or its progress was last logged.
    large_at: Option<Instant>,
    /// The end of the newest heartbeat that covered new WAL.
    heartbeat_lsn: Lsn,
    /// The end of the link before that heartbeat, until the row has passed the heartbeat.
    link_before_heartbeat: Option<Lsn>,
}

impl<'a> EpochReporter<'a> {
    pub(super) fn new(lane: &'a LaneContext, flusher: FlusherInputs, workers: Arc<Peers>) -> Self {
        Self {
            lane,
            flusher,
            workers,
            last_worker: WorkerId(0),
            status_at: Instant::now(),
            explained_at: Instant::now(),
            large_at: None,
            heartbeat_lsn: Lsn::INVALID,
            link_before_heartbeat: None,
        }
    }

    /// Notes a heartbeat that covers new WAL. A command may be waiting to see it in the row.
    pub(super) fn note_record(&mut self, envelope: &Envelope) {
        if matches!(envelope.body, Body::Heartbeat(_))
            && envelope.end_lsn > envelope.previous_end_lsn.max(self.heartbeat_lsn)
        {
            self.heartbeat_lsn = envelope.end_lsn;
            self.link_before_heartbeat = Some(envelope.previous_end_lsn);
        }
    }

    /// Whether everything before an unreported heartbeat is committed. The flusher does the rest.
    fn has_passed_heartbeat(&self, engine: &Engine, status: &Status) -> bool {
        (self.link_before_heartbeat)
            .is_some_and(|lsn| engine.has_committed_all() || status.applied_lsn >= lsn)
    }

    /// Notes that this worker's COMMIT returned.
    pub(super) fn committed(&mut self, worker: WorkerId) {
        self.last_worker = worker;
    }

    /// Passes a new applied position to the flusher.
    pub(super) fn applied(&self, lsn: Lsn, pool: &WorkerPool) {
        if self.flusher.applied.borrow().lsn < lsn {
            let origin = pool.origin(self.last_worker);
            self.flusher
                .applied
                .send_replace(AppliedCommit { origin, lsn });
        }
    }

    /// Whether it is time to call [`Self::status`].
    pub(super) fn is_due(&self, engine: &Engine, status: &Status) -> bool {
        self.has_passed_heartbeat(engine, status)
            || self.status_at.elapsed() >= Duration::from_millis(STATUS_MS)
    }

    /// Updates the metrics, the lane's row and the diagnostics.
    pub(super) fn status(
        &mut self,
        engine: &mut Engine,
        reader: &mut LogReader,
        reported: &mut ReportedTotals,
    ) {
        self.status_at = Instant::now();
        let status = engine.status();
        self.report_lag(engine, &status);
        let state = self.tell_status(&status, reader, reported);
        self.fill_row(engine, &status, state, reported);
        self.tell_lane_wait(engine, reported);
        if self.has_passed_heartbeat(engine, &status) {
            self.link_before_heartbeat = None;
            self.flusher.heartbeats.send_replace(());
        }
        self.flusher.recorder.look(engine, self.lane.now_ms());
        if self.explained_at.elapsed() >= Duration::from_millis(EXPLAIN_MS) {
            self.explain(engine, reported);
        }
    }

    /// Sets the gauges of each lane's state to what its row shows.
    pub(super) fn report_states(&self) {
        let row = self.flusher.row.borrow().clone();
        for (lane, metrics) in &self.lane.lane_metrics {
            let (state, _) = self.lane.held.resolve(*lane, &row);
            let is_stopped = matches!(state, LaneState::Stopped(_));
            metrics.set_state(is_stopped, matches!(state, LaneState::Retrying { .. }));
        }
    }

    /// Reports the final state. The flusher writes it and ends.
    pub(super) fn finish(
        &mut self,
        state: LaneState,
        engine: &mut Engine,
        pool: &WorkerPool,
        reported: &mut ReportedTotals,
    ) {
        let status = engine.status();
        self.report_lag(engine, &status);
        self.fill_row(engine, &status, state, reported);
        self.explain(engine, reported);
        reported.dependence.set_blocked(0);
        self.flusher.recorder.end(engine, self.lane.now_ms());
        self.applied(status.applied_lsn, pool);
        // Replacing the sender closes the flusher's channel.
        let last = self.flusher.applied.borrow().clone();
        self.flusher.applied = watch::Sender::new(last);
    }

    /// Sets the lag in time. A transaction that is still arriving has no commit time yet, and
    /// the engine does not have the one at which it stopped.
    fn report_lag(&self, engine: &Engine, status: &Status) {
        let is_behind = status.units + status.window_transactions > 0;
        let applied_us = status.applied_commit_time_us.filter(|_| is_behind);
        let since_us = engine.oldest_commit_time_us().or(applied_us);
        let delay_us = self.lane.metrics.delay_us();
        let lag_us = since_us.map_or(0, |since_us| (unix_us() - delay_us - since_us).max(0));
        let stopped_ms = self.lane.held.stopped_for().unwrap_or_default().as_millis();
        let stopped_ms = i64::try_from(stopped_ms).unwrap_or(i64::MAX);
        self.lane.metrics.lag_ms.set(stopped_ms.max(lag_us / 1_000));
    }

    /// Reports a wait for another lane. No large transaction runs meanwhile, so the wait takes its
    /// place in the row.
    fn tell_lane_wait(&self, engine: &Engine, reported: &ReportedTotals) {
        let wait = engine.lane_wait();
        let waited_ms = wait.map_or(0, |wait| self.lane.now_ms().saturating_sub(wait.since_ms));
        reported.dependence.set_blocked(waited_ms);
        if let Some(wait) = wait.filter(|_| waited_ms >= LANE_WAIT_MS) {
            let text = format!(
                "the transaction at {} waits for lane {} to reach {}: {}",
                wait.commit_lsn, wait.lane, wait.lsn, wait.reason
            );
            self.flusher.row.send_modify(|row| row.large = Some(text));
        }
    }

    /// Sums up what transactions waited for.
    fn explain(&mut self, engine: &Engine, reported: &mut ReportedTotals) {
        self.explained_at = Instant::now();
        reported.dependence.count(engine.tally());
        reported.dependence.count_lanes(engine);
        let explained = Statistics::of(engine, &self.workers);
        self.flusher.explained.send_if_modified(|told| {
            let is_news = *told != explained;
            *told = explained;
            is_news
        });
    }

    /// Updates the metrics, and returns the lane's state.
    fn tell_status(
        &mut self,
        status: &Status,
        reader: &mut LogReader,
        reported: &mut ReportedTotals,
    ) -> LaneState {
        let metrics = &self.lane.metrics;
        metrics.applied_lsn.set(status.applied_lsn.0);
        metrics.flushed_lsn.set(status.flushed_lsn.0);
        metrics
            .buffer_bytes
            .set(i64::try_from(status.buffered_bytes).unwrap_or(i64::MAX));
        let behind = status.quiet_until_lsn.bytes_since(status.applied_lsn);
        let is_behind = status.units + status.window_transactions > 0;
        metrics.lag_bytes.set(if is_behind {
            i64::try_from(behind).unwrap_or(i64::MAX)
        } else {
            0
        });
        metrics
            .workers
            .set(i64::try_from(status.workers).unwrap_or(i64::MAX));
        for (cause, (now, before)) in Cause::ALL
            .iter()
            .zip(status.retries.iter().zip(&mut reported.retries))
        {
            metrics.retried_times(cause.name(), now.saturating_sub(*before));
            *before = *now;
        }
        let waiting = status
            .waiting
            .as_ref()
            .map(|waiting| waiting.message.clone());
        let trouble = waiting.or_else(|| reader.error());
        let state = match (trouble, &status.notice) {
            (Some(reason), _) => LaneState::Retrying { reason },
            (None, Some(notice)) => LaneState::ProducerStopped(notice.clone()),
            (None, None) => LaneState::Running,
        };
        self.tell_large(status.large.as_ref(), reader);
        state
    }

    /// How far a large transaction is: in the row, in the metrics, now and then in the log.
    fn tell_large(&mut self, large: Option<&Large>, reader: &mut LogReader) {
        let sent = large.map(|large| large.sent).unwrap_or_default();
        self.lane.metrics.tell_large(sent);
        let text = large.map(|large| {
            let unknown = large.whole.is_none();
            let end = unknown.then(|| reader.end_offset()).flatten();
            progress(large, end)
        });
        if let Some(text) = &text {
            let due = Duration::from_millis(LARGE_MS);
            if self.large_at.get_or_insert_with(Instant::now).elapsed() >= due {
                self.large_at = Some(Instant::now());
                tracing::info!(
                    event = "large_transaction_progress",
                    lane = self.lane.number,
                    "{text}"
                );
            }
        } else {
            self.large_at = None;
        }
        self.flusher.row.send_if_modified(|row| {
            let is_news = row.large != text;
            row.large = text;
            is_news
        });
    }

    fn fill_row(
        &self,
        engine: &Engine,
        status: &Status,
        state: LaneState,
        reported: &ReportedTotals,
    ) {
        let before = reported.transactions_before.unwrap_or_default();
        let stopped = matches!(state, LaneState::Stopped(_));
        let drained = engine.has_committed_all() && !stopped;
        let applied = i64::try_from(status.transactions_applied).unwrap_or(i64::MAX);
        self.flusher.row.send_modify(|row| {
            row.applied_lsn = status.applied_lsn;
            row.applied_commit_time_us = status.applied_commit_time_us;
            row.quiet_until_lsn = drained.then_some(status.quiet_until_lsn);
            row.transactions_applied = before.saturating_add(applied);
            row.enter(state);
        });
    }
}

/// A large transaction, how far it is, and how much of it there is: where its end was read, or at
/// least, by where the log ends.
fn progress(large: &Large, end_offset: Option<i64>) -> String {
    let Large {
        name,
        is_only_kept,
        sent,
        whole,
        ..
    } = large;
    let (done, told): (_, fn(&Extent) -> String) = match is_only_kept {
        true => ("stored", |extent| {
            format!("{} MB", extent.bytes / 1_000_000)
        }),
        false => ("applied", |Extent { changes, bytes, .. }| {
            format!("{changes} changes, {} MB", bytes / 1_000_000)
        }),
    };
    let of = match (whole, large.percent()) {
        (Some(whole), Some(percent)) => format!(" of {} ({percent} %)", told(whole)),
        _ => match end_offset.and_then(|end| large.percent_at_least(end)) {
            Some(100) => ", all that is in the topic so far".to_owned(),
            Some(percent) => format!(", at least {percent} % of what is in the topic"),
            None => "; its end has not been read yet".to_owned(),
        },
    };
    format!("{name}, is being {done}: {}{of}", told(sent))
}

pub(super) fn log_report(report: &Report) {
    match report {
        Report::Retrying {
            cause,
            xid,
            commit_lsn,
            message,
            pause_ms,
        } => {
            let cause = cause.name();
            tracing::warn!(
                event = "apply_retry_started",
                cause, xid, %commit_lsn, pause_ms, "retrying a target transaction: {message}"
            );
        }
        Report::Singly {
            xid,
            commit_lsn,
            message,
        } => {
            tracing::info!(
                event = "batch_split", xid, %commit_lsn,
                "retrying a batch with a statement for each change: {message}"
            );
        }
        Report::NothingPrepared {
            gid,
            xid,
            commit_lsn,
        } => {
            tracing::info!(
                event = "nothing_prepared", xid, %commit_lsn,
                "COMMIT PREPARED {gid:?} has nothing to apply: no change was prepared"
            );
        }
        Report::Recovered {
            cause,
            attempts,
            for_ms,
        } => {
            let cause = cause.name();
            tracing::info!(
                event = "apply_retry_succeeded",
                cause,
                attempts,
                for_ms,
                "a target transaction succeeded after retries"
            );
        }
    }
}

//! What a tenure tells others: the flusher, the lane's row, metrics, the group, the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use walbraid_apply::action::Report;
use walbraid_apply::engine::{Extent, Large, Status};
use walbraid_apply::rule::Cause;
use walbraid_schemas::lsn::Lsn;

use super::Tenure;
use crate::control::explain::Explained;
use crate::control::state::{LaneState, unix_us};
use crate::lane::flusher::Applied;
use crate::lane::supervisor::Lane;

/// How often the row and the metrics are brought up to date.
pub(super) const STATUS_MS: u64 = 200;

/// How long a tenure has to read and apply to count as a success.
const GOOD_MS: u64 = 2_000;

/// How often the log says how far a large transaction is.
const LARGE_MS: u64 = 10_000;

/// How often what transactions waited for is summed up.
const EXPLAIN_MS: u64 = 1_000;

/// How often an offset is committed.
const OFFSET_MS: u64 = 1_000;

impl Tenure {
    /// Brings row, metrics, flusher and offset up to date.
    pub(super) fn tell(&mut self, lane: &mut Lane) {
        if self.end.is_some() {
            // The engine has thrown away what it had: it would look drained.
            return;
        }
        let status = self.engine.status();
        if self.applied.borrow().lsn < status.applied_lsn {
            self.tell_applied(status.applied_lsn);
        }
        if self.status_at.elapsed() >= Duration::from_millis(STATUS_MS) {
            self.status_at = Instant::now();
            self.tell_status(lane, &status);
            self.recorder.look(&mut self.engine, lane.now_ms());
            if self.reading.is_some() && self.began.elapsed() >= Duration::from_millis(GOOD_MS) {
                lane.retry.worked();
            }
            self.watch_tasks();
        }
        if self.explained_at.elapsed() >= Duration::from_millis(EXPLAIN_MS) {
            self.explain(lane);
        }
        if self.offset_committed_at.elapsed() >= Duration::from_millis(OFFSET_MS) {
            self.offset_committed_at = Instant::now();
            self.commit_offset(lane);
        }
    }

    /// Sums up what transactions waited for.
    pub(super) fn explain(&mut self, lane: &mut Lane) {
        self.explained_at = Instant::now();
        lane.dependence.count(self.engine.tally());
        let explained = Explained::of(&self.engine, lane.config.apply.resolver);
        self.explained.send_if_modified(|told| {
            let is_news = *told != explained;
            *told = explained;
            is_news
        });
    }

    pub(super) fn tell_applied(&self, lsn: Lsn) {
        if let Some(origin) = self.pool.origin(self.last_worker) {
            self.applied.send_replace(Applied { origin, lsn });
        }
    }

    fn tell_status(&mut self, lane: &Lane, status: &Status) {
        let metrics = &lane.metrics;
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
        metrics.lag_ms.set(match status.applied_commit_time_us {
            Some(commit_us) if is_behind => (unix_us() - commit_us).max(0) / 1_000,
            _ => 0,
        });
        for (cause, (now, before)) in Cause::ALL
            .iter()
            .zip(status.retries.iter().zip(&mut self.retries))
        {
            metrics.retried_times(cause.name(), now.saturating_sub(*before));
            *before = *now;
        }
        let unknown = status.old_values.unknown;
        let before = std::mem::replace(&mut self.unknown_old_values, unknown);
        metrics.old_values_unknown.inc_by(unknown - before);
        let waiting = status
            .waiting
            .as_ref()
            .map(|waiting| waiting.message.clone());
        let trouble = waiting
            .or_else(|| self.kafka.reason().map(str::to_owned))
            .or_else(|| self.resolving.reason());
        let state = match (trouble, &status.notice) {
            (Some(reason), _) => LaneState::Retrying { reason },
            (None, Some(notice)) => LaneState::ProducerStopped(notice.clone()),
            (None, None) => LaneState::Running,
        };
        self.tell_large(lane, status.large.as_ref());
        self.fill_row(lane, status, Some(state));
    }

    /// How far a large transaction is: in the row, in the metrics, now and then in the log.
    fn tell_large(&mut self, lane: &Lane, large: Option<&Large>) {
        let sent = large.map(|large| large.sent).unwrap_or_default();
        lane.metrics.tell_large(sent);
        let text = large.map(|large| {
            let unknown = large.whole.is_none();
            let end = unknown.then(|| self.log_end.offset(&self.reader)).flatten();
            progress(large, end)
        });
        if let Some(text) = &text {
            let due = Duration::from_millis(LARGE_MS);
            if self.large_at.get_or_insert_with(Instant::now).elapsed() >= due {
                self.large_at = Some(Instant::now());
                tracing::info!(lane = lane.number, "{text}");
            }
        } else {
            self.large_at = None;
        }
        self.row.send_if_modified(|row| {
            let is_news = row.large != text;
            row.large = text;
            is_news
        });
    }

    /// A worker and the flusher end with a report, or it was a panic: then nobody reports.
    fn watch_tasks(&mut self) {
        let has_ended = self.pool.has_ended() || self.flusher.is_finished();
        if has_ended && self.events.is_empty() {
            let end = self.session_lost("a task of the lane ended without a report");
            self.end.get_or_insert(end);
        }
    }

    pub(super) fn fill_row(&self, lane: &Lane, status: &Status, state: Option<LaneState>) {
        let before = lane.transactions_before.unwrap_or_default();
        let stopped = matches!(state, Some(LaneState::Stopped(_)));
        let drained = status.is_drained && !stopped;
        let applied = i64::try_from(status.transactions_applied).unwrap_or(i64::MAX);
        self.row.send_modify(|row| {
            row.applied_lsn = status.applied_lsn;
            row.applied_commit_time_us = status.applied_commit_time_us;
            row.quiet_until_lsn = drained.then_some(status.quiet_until_lsn);
            row.transactions_applied = before.saturating_add(applied);
            if let Some(state) = state {
                row.enter(state);
            }
        });
    }

    /// Commits the offset, one at a time: what waits for it (the markers of the store) may go only
    /// once the group has said that it has it. One that it did not take is committed again.
    fn commit_offset(&mut self, lane: &mut Lane) {
        let waits = self.committing.as_ref();
        if waits.is_some_and(|task| !task.is_finished()) {
            return;
        }
        let acknowledged = *self.acknowledged.borrow();
        self.offset.take_if(|offset| acknowledged == Some(*offset));
        let Some(offset) = self.offset else {
            return;
        };
        lane.offset = Some(offset);
        let (group, partition) = (Arc::clone(&lane.group), lane.partition());
        let (acknowledged, metrics) = (self.acknowledged.clone(), lane.metrics.clone());
        self.committing = Some(tokio::spawn(async move {
            match group.commit_and_ask(partition, offset).await {
                Ok(()) => {
                    metrics.committed_offset.set(offset);
                    acknowledged.send_replace(Some(offset));
                }
                Err(error) => tracing::debug!(%error, offset, "offset commit was not taken"),
            }
        }));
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
            Some(100) => ", all that the log holds of it so far".to_owned(),
            Some(percent) => format!(", at least {percent} % of what the log holds of it"),
            None => "; its end is not read so far".to_owned(),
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
                cause, xid, %commit_lsn, pause_ms, "a target transaction is tried again: {message}"
            );
        }
        Report::Singly {
            xid,
            commit_lsn,
            message,
        } => {
            tracing::info!(
                xid, %commit_lsn,
                "a target transaction runs again with a statement for each change: {message}"
            );
        }
        Report::NothingPrepared {
            gid,
            xid,
            commit_lsn,
        } => {
            tracing::info!(
                xid, %commit_lsn,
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
                cause,
                attempts,
                for_ms,
                "a target transaction went through at last"
            );
        }
    }
}

//! Passes a worker's events to the engine, and its committed units to the metrics and the log.

use tokio::sync::mpsc;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::worker::{SourceCommit, Summary};
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::store::lanes::state::unix_us;

use crate::worker::conflicts::ConflictReporter;
use crate::worker::driver::WorkerRole;

pub(super) struct WorkerReporter {
    pub(super) stream: String,
    /// The subscriber's `server_version_num`, which decides the wording of conflicts.
    pub(super) server_version: u32,
    pub(super) metrics: LaneMetrics,
    pub(super) role: WorkerRole,
    pub(super) conflicts: ConflictReporter,
    pub(super) events: mpsc::UnboundedSender<Event>,
}

impl WorkerReporter {
    pub(super) fn event(&self, event: Event) {
        // The receiver is gone when the lane is shutting down.
        let _ = self.events.send(event);
    }

    pub(super) fn applied(&mut self, summary: &Summary) {
        self.conflicts.report(summary, &self.stream, &self.metrics);
        if self.role == WorkerRole::Lane {
            self.count_transactions(summary);
        }
        if self.role != WorkerRole::Replay {
            self.count_rows(summary);
        }
        self.warn(summary);
    }

    fn count_transactions(&self, summary: &Summary) {
        let (metrics, transactions) = (&self.metrics, &summary.transactions);
        metrics.units.inc();
        metrics.transactions.inc_by(transactions.len() as u64);
        metrics.group_size.observe(transactions.len() as f64);
        let now_us = unix_us();
        for commit_time_us in transactions.iter().filter_map(|one| one.commit_time_us) {
            metrics.took(now_us.saturating_sub(commit_time_us));
        }
    }

    fn count_rows(&self, summary: &Summary) {
        let (metrics, counts) = (&self.metrics, &summary.counts);
        metrics.inserts.inc_by(counts.inserts);
        metrics.updates.inc_by(counts.updates);
        metrics.deletes.inc_by(counts.deletes);
        metrics.truncates.inc_by(counts.truncates);
        metrics.batched_rows.inc_by(counts.batched);
        metrics.missing_updates.inc_by(counts.missing_updates);
        metrics.missing_deletes.inc_by(counts.missing_deletes);
    }

    fn warn(&self, summary: &Summary) {
        let stream = self.stream.as_str();
        let source = |index: usize| summary.transactions.get(index).copied().unwrap_or_default();
        for (missing, place) in &summary.missing {
            let SourceCommit {
                xid, commit_lsn, ..
            } = source(place.transaction);
            let (message, detail) = (missing.message(self.server_version), missing.detail());
            tracing::warn!(event = "row_missing", stream, xid, %commit_lsn, detail, "{message}");
        }
        if let Some(gid) = &summary.orphan {
            let SourceCommit {
                xid, commit_lsn, ..
            } = source(0);
            tracing::warn!(
                event = "prepared_transaction_orphaned", stream, ?gid, xid, %commit_lsn,
                "an orphaned prepared transaction is dropped from the store: the publisher has \
                 reused its gid without sending its COMMIT PREPARED or ROLLBACK PREPARED"
            );
        }
        let logged = summary.missing.len() as u64;
        let more = summary.counts.missing().saturating_sub(logged);
        if more > 0 {
            tracing::warn!(
                event = "more_rows_missing",
                stream,
                "{more} more rows were not found in the same target transaction"
            );
        }
    }
}

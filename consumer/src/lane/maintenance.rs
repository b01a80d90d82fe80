//! The periodic work of an epoch besides flushing: conflict records, `explain`, `dag`, the gate for
//! table copies, the markers of prepared transactions, and forgetting dropped tables.
//!
//! The flusher calls it between flushes. It must use the flusher's session, which holds the locks.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_reader::error::repair::is_same_error;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::Lsn;
use walbraid_schemas::error::Stop;
use walbraid_subscriber::conflicts::ConflictRecorder;
use walbraid_subscriber::diagnostics::explain::ExplainWriter;
use walbraid_subscriber::diagnostics::recording::requests::RecordingRequests;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::prepared::store::watch::StoreWatch;
use walbraid_subscriber::store::cleanup;
use walbraid_subscriber::store::lanes::state::LaneRow;
use walbraid_subscriber::store::lanes::status;

use crate::lane::side_session::SideSession;
use crate::table_sync::gate::GateWatch;

const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

/// Forgets the rows and the metrics of tables that are gone.
pub(super) struct TableCleanup {
    metrics: LaneMetrics,
    due_at: Instant,
}

impl TableCleanup {
    pub(super) fn new(metrics: LaneMetrics) -> Self {
        let due_at = Instant::now();
        Self { metrics, due_at }
    }

    async fn run(&mut self, session: &SideSession) -> Result<(), Failure> {
        let (sql, stream) = (&session.sql, &session.stream);
        self.due_at = Instant::now() + CLEANUP_INTERVAL;
        let labels = self.metrics.list_table_labels();
        if !labels.is_empty() {
            self.metrics
                .forget_tables(&cleanup::list_unknown_labels(sql, &labels).await?);
        }
        if session.lane != 0 {
            return Ok(());
        }
        cleanup::forget_oids(sql, stream).await?;
        cleanup::forget_tables(sql, stream).await
    }
}

/// Work that is due before the next tick.
pub(super) enum MaintenanceTask {
    WriteRecording,
    PollGate,
}

/// The maintenance of one epoch.
pub(super) struct Maintenance {
    pub(super) conflicts: ConflictRecorder,
    pub(super) explainer: ExplainWriter,
    pub(super) recordings: RecordingRequests,
    pub(super) gate: GateWatch,
    pub(super) store: StoreWatch,
    pub(super) cleanup: TableCleanup,
}

impl Maintenance {
    /// Waits until a task is due. Cancel-safe.
    pub(super) async fn next_task(&mut self) -> MaintenanceTask {
        tokio::select! {
            () = self.recordings.said() => MaintenanceTask::WriteRecording,
            () = tokio::time::sleep_until(self.gate.due_at) => MaintenanceTask::PollGate,
        }
    }

    /// Runs a task. Returns true if the lane's row must be written now.
    pub(super) async fn run_task(
        &mut self,
        session: &SideSession,
        task: MaintenanceTask,
    ) -> Result<bool, Failure> {
        match task {
            MaintenanceTask::WriteRecording => self.write_recording(session).await.map(|()| false),
            MaintenanceTask::PollGate => {
                let polled = self.gate.poll(&session.sql, &session.stream);
                in_time(session.answer_limit, polled).await
            }
        }
    }

    /// Records the rows that committed units did not find.
    pub(super) async fn record_conflicts(&mut self, session: &SideSession) -> Result<(), Failure> {
        in_time(session.answer_limit, self.conflicts.record(&session.sql)).await
    }

    /// Does the work of each second. `flushed` is `None` in a merged bundle.
    pub(super) async fn tick(
        &mut self,
        session: &SideSession,
        row: &LaneRow,
        flushed: Option<Lsn>,
    ) -> Result<(), Failure> {
        let (sql, limit) = (&session.sql, session.answer_limit);
        // The store of prepared transactions belongs to lane 0.
        if session.lane == 0 {
            in_time(limit, self.watch_store(session, row, flushed)).await?;
        }
        in_time(limit, self.conflicts.tick(sql)).await?;
        if self.cleanup.due_at <= Instant::now() {
            in_time(limit, self.cleanup.run(session)).await?;
        }
        if self.explainer.is_due() {
            self.write_statistics(session).await?;
        }
        if self.recordings.has_news() {
            self.write_recording(session).await?;
        }
        in_time(limit, self.recordings.look(sql, &session.ownership)).await
    }

    /// Records the transaction that stopped `lane`, if one did.
    pub(super) async fn record_failure(
        &mut self,
        session: &SideSession,
        stop: &Stop,
        lane: u32,
        retried: Option<&Stop>,
    ) -> Result<(), Failure> {
        let is_retry = retried.is_some_and(|retried| is_same_error(stop, retried));
        let recorded = self.conflicts.finish(&session.sql, stop, lane, is_retry);
        in_time(session.answer_limit, recorded).await
    }

    /// Writes the last recording and statistics of the epoch.
    pub(super) async fn finish(&mut self, session: &SideSession) -> Result<(), Failure> {
        if self.recordings.has_news() {
            self.write_recording(session).await?;
        }
        if self.explainer.has_news() {
            self.write_statistics(session).await?;
        }
        Ok(())
    }

    async fn watch_store(
        &mut self,
        session: &SideSession,
        row: &LaneRow,
        flushed: Option<Lsn>,
    ) -> Result<(), Failure> {
        let flushed = match flushed {
            Some(flushed) => flushed,
            None => status::reached(&session.sql, &session.stream).await?,
        };
        let lane_id = session.ownership.lane_id;
        self.store.tick(&session.sql, lane_id, flushed, row).await
    }

    async fn write_recording(&mut self, session: &SideSession) -> Result<(), Failure> {
        let written = self.recordings.tell(&session.sql, &session.ownership);
        in_time(session.answer_limit, written).await
    }

    async fn write_statistics(&mut self, session: &SideSession) -> Result<(), Failure> {
        let written = self.explainer.write(&session.sql, &session.ownership);
        in_time(session.answer_limit, written).await
    }
}

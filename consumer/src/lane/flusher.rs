//! The side session of a lane: it asks what is durable, and writes the lane's row.
//!
//! Target transactions commit without waiting for the disk. From here, every few milliseconds and
//! only when there is something new, `pg_replication_origin_progress(…, true)` of the origin whose
//! COMMIT returned last makes the subscriber flush its WAL up to that commit and tells what is
//! durable. About once a second the lane's row is written, for `status` and `wait`, and now and
//! then rows of `walbraid.progress` are deleted that a durable one has made useless. Every few
//! seconds, while there is news, goes what `walbraid explain` shows; and it is looked whether
//! transactions are to be recorded. Markers of prepared transactions go from here too
//! (`store::watch`). Without origins, `flush_wal` does the flushing.
//!
//! The session holds the lane's lock (see `fence`) and writes the row only while the lane is its
//! owner's. Whatever goes wrong on it ends the lane's run: a session of the lane that is lost may
//! mean that the subscriber lost commits.
//!
//! It is also who notices a subscriber that is silent: a network that drops everything leaves the
//! workers' sessions waiting for as long as the system goes on sending, which is many minutes. What
//! is asked here takes moments, whatever the workers' statements take; so an answer that does not
//! come within `answer_limit` means that nobody is there. What may take long is not asked in one
//! piece: a wait for stand-bys is broken off after a while, on the session itself, and begun anew.
//! At the end of the lane's run they have a moment, which is enough for those that are there: the
//! row has to say how it ended, and a session that is left in such a wait would go on holding the
//! lane's lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio_postgres::types::{PgLsn, Type};
use walbraid_apply::event::Event;
use walbraid_apply::scheduler::WorkerId;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::config::Ack;
use crate::conflicts::ConflictRecorder;
use crate::control::state::{LaneRow, LaneState};
use crate::control::status;
use crate::diagnostics::explain::ExplainWriter;
use crate::diagnostics::recording::requests::RecordingRequests;
use crate::error::{Cause, Failure, in_time};
use crate::lane::rows::BundleRows;
use crate::prepared::store::watch::StoreWatch;
use crate::subscriber::fence::Ownership;
use crate::subscriber::flush::flush_wal;
use crate::table_sync::gate::GateWatch;
use crate::worker::loss::SessionErrorSlot;

/// How often the lane's row is written.
const ROW_INTERVAL_MS: u64 = 1_000;

/// How often useless rows of progress are deleted.
const SWEEP_MS: u64 = 10_000;

/// Rows of progress deleted by one statement, and statements in a row: a statement must be answered
/// in moments, and between them what is durable is to be asked.
const SWEEP_ROWS: i64 = 20_000;
const SWEEP_PIECES: u32 = 8;

/// How long synchronous stand-bys are waited for in one piece.
const STANDBYS_MS: u64 = 5_000;

/// How long they are waited for once the lane's run has ended.
const LAST_STANDBYS_MS: u64 = 300;

/// How long a wait that was to be broken off may go on: a request that comes before the server has
/// begun the statement is lost.
const BREAK_OFF_MS: u64 = 100;

/// The newest COMMIT that returned.
#[derive(Clone, Debug)]
pub(crate) struct AppliedCommit {
    /// The origin it moved, if origins are used.
    pub(crate) origin: Option<Arc<str>>,
    /// Where it moved it.
    pub(crate) lsn: Lsn,
}

/// What there is to do.
enum FlusherWakeup {
    Applied,
    Recorder,
    Gate,
    Time,
    /// The lane's run has ended.
    End,
}

/// What the flusher works with.
pub(crate) struct Flusher {
    pub(crate) sql: Sql,
    pub(crate) stream: String,
    pub(crate) lane: u32,
    pub(crate) ownership: Ownership,
    /// Set in a merged bundle.
    pub(crate) bundle: Option<BundleRows>,
    pub(crate) ack: Ack,
    pub(crate) interval: Duration,
    /// How long the subscriber may leave a question without an answer.
    pub(crate) answer_limit: Option<Duration>,
    /// What is durable.
    pub(crate) flushed: Lsn,
    /// The newest COMMIT that returned; closed when the lane's run ends.
    pub(crate) applied: watch::Receiver<AppliedCommit>,
    pub(crate) row: watch::Receiver<LaneRow>,
    pub(crate) explainer: ExplainWriter,
    pub(crate) conflicts: ConflictRecorder,
    pub(crate) desk: RecordingRequests,
    pub(crate) gate: GateWatch,
    pub(crate) store: StoreWatch,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) loss: SessionErrorSlot,
    /// Progress below this was deleted.
    pub(crate) swept: Lsn,
    pub(crate) swept_at: Instant,
}

impl Flusher {
    /// Works until the lane's run ends, then once more; or until the session is lost.
    pub(crate) async fn run(mut self) {
        if let Err(failure) = self.work().await {
            self.loss.tell(failure);
            let _ = self.events.send(Event::SessionLost {
                worker: WorkerId(0),
            });
            return;
        }
        // Whoever ends the session first, it is over.
        let _ = self.sql.close().await;
    }

    async fn work(&mut self) -> Result<(), Failure> {
        let mut rows = tokio::time::interval(Duration::from_millis(ROW_INTERVAL_MS));
        rows.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut last = Instant::now();
        let mut answered = true;
        loop {
            let woken = tokio::select! {
                changed = self.applied.changed() => changed.map_or(FlusherWakeup::End, |()| FlusherWakeup::Applied),
                () = self.desk.said() => FlusherWakeup::Recorder,
                () = tokio::time::sleep_until(self.gate.due_at) => FlusherWakeup::Gate,
                _ = rows.tick() => FlusherWakeup::Time,
            };
            in_time(self.answer_limit, self.conflicts.record(&self.sql)).await?;
            match woken {
                FlusherWakeup::Applied => {
                    if let Some(rest) = self.interval.checked_sub(last.elapsed()) {
                        tokio::time::sleep(rest).await;
                    }
                    answered = self.acknowledge().await?;
                    last = Instant::now();
                }
                FlusherWakeup::End => {
                    in_time(self.answer_limit, self.record_failure()).await?;
                    self.acknowledge().await?;
                    self.write_row().await?;
                    if self.desk.has_news() {
                        self.tell_recording().await?;
                    }
                    return match self.explainer.has_news() {
                        true => self.explain().await,
                        false => Ok(()),
                    };
                }
                FlusherWakeup::Recorder => self.tell_recording().await?,
                FlusherWakeup::Gate => {
                    let polled = self.gate.poll(&self.sql, &self.stream);
                    if in_time(self.answer_limit, polled).await? {
                        self.write_row().await?;
                    }
                }
                FlusherWakeup::Time => {
                    if !answered {
                        answered = self.acknowledge().await?;
                    }
                    self.write_row().await?;
                    self.sweep().await?;
                    in_time(self.answer_limit, self.watch_store()).await?;
                    in_time(self.answer_limit, self.conflicts.tick(&self.sql)).await?;
                    if self.explainer.is_due() {
                        self.explain().await?;
                    }
                    if self.desk.has_news() {
                        self.tell_recording().await?;
                    }
                    let look = self.desk.look(&self.sql, &self.ownership);
                    in_time(self.answer_limit, look).await?;
                }
            }
        }
    }

    /// Records the transaction that stopped the engine, under its own lane.
    async fn record_failure(&mut self) -> Result<(), Failure> {
        let (row, bundle) = (self.row.borrow().clone(), self.bundle.as_ref());
        let lane = bundle.and_then(|bundle| bundle.ledger.lane_after(row.applied_lsn));
        let retried = bundle.and_then(|bundle| bundle.failure.clone());
        let is_retry = retried.is_some_and(|stop| row.state == LaneState::Stopped(stop));
        let lane = lane.unwrap_or(self.lane);
        self.conflicts
            .finish(&self.sql, &row.state, lane, is_retry)
            .await
    }

    /// Maintains the stream's store of prepared transactions, which belongs to lane 0.
    async fn watch_store(&mut self) -> Result<(), Failure> {
        let flushed = match self.bundle {
            _ if self.lane > 0 => return Ok(()),
            Some(_) => status::reached(&self.sql, &self.stream).await?,
            None => self.flushed,
        };
        let (lane_id, row) = (self.ownership.lane_id, self.row.borrow().clone());
        self.store.tick(&self.sql, lane_id, flushed, &row).await
    }

    /// Lets the offsets of a merged bundle follow the flush.
    fn release_offsets(&self) {
        if let Some(bundle) = &self.bundle {
            bundle.ledger.flushed(self.flushed);
            bundle.ledger.acknowledge();
        }
    }

    /// Finds out how far the lane is acknowledged, and says so; false if it is to be asked again.
    async fn acknowledge(&mut self) -> Result<bool, Failure> {
        let applied = self.applied.borrow_and_update().clone();
        match self.ack {
            Ack::Applied => {
                let _ = self.events.send(Event::Flushed { lsn: applied.lsn });
                return Ok(true);
            }
            Ack::Flushed | Ack::Replicated => self.flush(&applied).await?,
        }
        if self.ack == Ack::Replicated && !self.wait_for_standbys().await? {
            return Ok(false);
        }
        self.release_offsets();
        let _ = self.events.send(Event::Flushed { lsn: self.flushed });
        Ok(true)
    }

    async fn flush(&mut self, applied: &AppliedCommit) -> Result<(), Failure> {
        if applied.lsn <= self.flushed {
            return Ok(());
        }
        let Some(origin) = applied.origin.as_deref() else {
            in_time(
                self.answer_limit,
                flush_wal(&self.sql, &self.stream, self.lane),
            )
            .await?;
            self.flushed = applied.lsn;
            return Ok(());
        };
        let ask = "SELECT pg_catalog.pg_replication_origin_progress($1, true)";
        let answer = async {
            Ok(self
                .sql
                .query_typed_one(ask, &[(&origin, Type::TEXT)])
                .await?)
        };
        let row = in_time(self.answer_limit, answer).await?;
        if let Some(lsn) = row.try_get::<_, Option<PgLsn>>(0)? {
            // What was sent behind it may have moved the origin already, without being committed.
            self.flushed = self.flushed.max(applied.lsn.min(Lsn(lsn.into())));
        }
        Ok(())
    }

    /// A synchronous commit behind the flushed ones returns when stand-bys have them all. False if
    /// they had not after a while, or soon after the end of the lane's run.
    async fn wait_for_standbys(&self) -> Result<bool, Failure> {
        let Ownership { lane_id, epoch, .. } = self.ownership;
        let commit = format!(
            "BEGIN; SET LOCAL synchronous_commit = on; \
             UPDATE walbraid.lanes SET updated_at = pg_catalog.clock_timestamp() \
             WHERE id = {lane_id} AND epoch = {epoch}; COMMIT"
        );
        let commit = self.sql.batch_execute(&commit);
        tokio::pin!(commit);
        let ended = tokio::select! {
            ended = &mut commit => Some(ended),
            () = self.patience() => None,
        };
        let (ended, in_one_piece) = match ended {
            Some(ended) => (ended, true),
            None => {
                // The commit stands already; only the wait is broken off.
                let broken_off = async {
                    loop {
                        self.sql.cancel_token().cancel().await?;
                        let soon = Duration::from_millis(BREAK_OFF_MS);
                        if let Ok(ended) = tokio::time::timeout(soon, &mut commit).await {
                            return Ok(ended);
                        }
                    }
                };
                (in_time(self.answer_limit, broken_off).await?, false)
            }
        };
        match ended.map_err(Failure::from) {
            Ok(()) => Ok(in_one_piece),
            Err(Failure::Transient(busy)) if matches!(busy.cause, Cause::Lock | Cause::Cancel) => {
                self.sql.batch_execute("ROLLBACK").await?;
                Ok(false)
            }
            Err(other) => Err(other),
        }
    }

    /// Over after a while, and soon after the lane's run has ended.
    async fn patience(&self) {
        let mut applied = self.applied.clone();
        let end = async {
            while applied.changed().await.is_ok() {}
            tokio::time::sleep(Duration::from_millis(LAST_STANDBYS_MS)).await;
        };
        let _ = tokio::time::timeout(Duration::from_millis(STANDBYS_MS), end).await;
    }

    /// Deletes the rows of progress that a durable one has made useless; what it does not get to,
    /// the next time.
    async fn sweep(&mut self) -> Result<(), Failure> {
        let interval = Duration::from_millis(SWEEP_MS);
        if self.flushed <= self.swept || self.swept_at.elapsed() < interval {
            return Ok(());
        }
        let sql = "DELETE FROM walbraid.progress WHERE ctid = ANY (ARRAY (
                SELECT ctid FROM walbraid.progress
                WHERE end_lsn < ($2::pg_lsn[])[array_position($1::int4[], lane_id)] LIMIT $3))
             AND end_lsn < ($2::pg_lsn[])[array_position($1::int4[], lane_id)]";
        let flushed = self.flushed;
        let (lane_id, below): (Vec<i32>, Vec<PgLsn>) = match &self.bundle {
            Some(bundle) => (bundle.ledger.lanes().iter())
                .map(|lane| (lane.lane_id, PgLsn::from(lane.position.end_lsn.0)))
                .unzip(),
            None => (vec![self.ownership.lane_id], vec![PgLsn::from(flushed.0)]),
        };
        for _ in 0..SWEEP_PIECES {
            let rows = SWEEP_ROWS;
            let answer = async { Ok(self.sql.execute(sql, &[&lane_id, &below, &rows]).await?) };
            match in_time(self.answer_limit, answer).await {
                Ok(deleted) if deleted < SWEEP_ROWS as u64 => {
                    self.swept = flushed;
                    self.swept_at = Instant::now();
                    return Ok(());
                }
                Ok(_) => {}
                // Somebody has locked the table: it is not urgent.
                Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => {
                    self.swept_at = Instant::now();
                    return Ok(());
                }
                Err(other) => return Err(other),
            }
        }
        Ok(())
    }

    async fn tell_recording(&mut self) -> Result<(), Failure> {
        let told = self.desk.tell(&self.sql, &self.ownership);
        in_time(self.answer_limit, told).await
    }

    async fn explain(&mut self) -> Result<(), Failure> {
        let written = self.explainer.write(&self.sql, &self.ownership);
        in_time(self.answer_limit, written).await
    }

    async fn write_row(&mut self) -> Result<(), Failure> {
        let applied = self.applied.borrow().clone();
        if self.ack == Ack::Applied {
            self.flush(&applied).await?;
            self.release_offsets();
        }
        let row = self.row.borrow().clone();
        let written = async {
            match &self.bundle {
                Some(bundle) => bundle.write(&self.sql, &row, self.flushed).await,
                None => row.write(&self.sql, &self.ownership, self.flushed).await,
            }
        };
        match in_time(self.answer_limit, written).await {
            // The worker holds the row for the moment of a commit: it is written next time.
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => Ok(()),
            other => other,
        }
    }
}

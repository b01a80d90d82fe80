//! The worker's state transitions. Units are pipelined: the worker writes each one without waiting
//! for the replies to the previous one. A *burst* is the statements that it writes without waiting.
//!
//! Invariants:
//! - A burst ends with Flush. Sync is requested only when no reply is due, or after an error, and
//!   nothing is written until it is answered. With two Syncs in flight, the second burst would run
//!   and commit after a COMMIT of the first had failed.
//! - No statement is written between COMMIT and BEGIN; it would join the next transaction.
//! - COMMIT is part of the burst only if nothing depends on the unit's row counts.
//! - A split unit reports its row counts only after its late changes, so both parts are checked.
//! - A failure drops all orders of the same generation (`run`). The server skips those it has.
//!
//! Races:
//! 1. *An error arrives while later units are being written.* Writing stops at the next full sink.
//! 2. *No statement can be built for a change.* The worker first reads the replies to the earlier
//!    units, and then rolls back only this unit.
//! 3. *An abandoned unit is waiting for a lock.* Its statement is cancelled, but only once it is
//!    the oldest unit in flight, so that the cancel cannot hit an earlier unit.
//! 4. *That unit has also filled the socket.* A backend that waits for a lock reads nothing, so the
//!    send does not finish. [`Worker::send_stalled`] takes the `Abandon` order out of turn.
//! 5. *Steady load leaves no pause for a Sync.* The server reports its statistics to autovacuum
//!    only at a Sync, so the pipeline is drained every few seconds.
//! 6. *A gateway drops an idle connection.* A Sync after 30 seconds without work detects it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::encoder::ChangeEncoder;
use super::flight::UnitInFlight;
use super::order::{Order, OrderQueue, OrderedAttempt};
use super::peers::Peers;
use super::pending::{ExpectedReply, PendingReplies};
use super::server_error::{ServerError, is_rerun_request};
use super::settings::Settings;
use super::sink::Sink;
use super::writer::{UnitWriter, WriteStage};
use crate::change::failure::Failure;
use crate::protocol::action::AttemptOverlap;
use crate::protocol::event::{CommitTag, Event, UnitTime};
use crate::resolution::Resolved;
use crate::schedule::commit_order::OnMissing;

/// Idle time after which the worker sends a Sync, if it has run a unit since the last Sync. That
/// wakes the backend once more, so it must be longer than the gaps of a steady stream.
const SYNC_IDLE_MS: u64 = 250;

const KEEPALIVE_SYNC_MS: u64 = 30_000;

/// Time after which a busy worker drains its pipeline to send a Sync. That costs two round trips.
const SYNC_LATEST_US: u64 = 5_000_000;

/// At this round-trip time or more, checking a large unit's row counts in SQL beats awaiting them.
const DISTANT_US: u64 = 10_000;

/// The server's reply to one statement.
#[derive(Debug)]
pub enum Reply {
    /// The statement completed with this row count, or 0 if it has none.
    Completed(u64),
    /// The statement completed with the tag `COMMIT`.
    Committed,
    /// The statement, or the Parse before it, failed.
    Error(Box<ServerError>),
    /// The statement resolved a conflict. Its final reply follows.
    Resolved(Box<Resolved>),
}

/// What the driver must do before it polls again. A driver must handle every variant.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Send what the sink has queued.
    Send,
    /// Cancel the running statement, and wait until the server has received the cancel request.
    Cancel,
    /// Send Sync, roll back, close these prepared statements, and call [`Worker::rolled_back`].
    Rollback(Vec<String>),
    /// Send Sync, wait for its reply, and call [`Worker::synced`].
    Sync,
    /// Wait for a reply or an order.
    AwaitReply,
    /// No reply is due: wait for an order.
    AwaitOrder {
        /// If no order arrives in this time, proceed as for [`Next::Sync`]. `None` means no limit.
        sync_after_ms: Option<u64>,
    },
}

/// A reply or an order does not fit the worker's state. The session must not be used further.
#[derive(Debug, thiserror::Error)]
#[error("the apply worker received {0}")]
pub struct OutOfStep(String);

/// The reasons for a pending rollback. The worker writes nothing until the rollback is done.
#[derive(Debug, Default)]
struct RollbackReasons {
    failure: Option<Box<Failure>>,
    /// The server has reported an error and skips everything up to the next Sync.
    is_aborted: bool,
    is_lock_timeout: bool,
    abandoned: Option<OrderedAttempt>,
    is_cancelled: bool,
}

/// Applies units on one session. Times are microseconds on any monotonic clock.
#[derive(Debug)]
pub struct Worker {
    settings: Settings,
    peers: Arc<Peers>,
    orders: OrderQueue,
    writer: UnitWriter,
    pending: PendingReplies,
    /// Units between BEGIN and the reply to COMMIT, oldest first.
    flights: VecDeque<UnitInFlight>,
    /// The replies that are due before the server begins the newest unit's late changes.
    early_replies: usize,
    rollback: Option<RollbackReasons>,
    needs_flush: bool,
    unsynced_since_us: Option<u64>,
    last_commit_us: u64,
}

impl Worker {
    /// Creates a worker for a session that is idle and has no prepared statements.
    pub fn new(settings: Settings, peers: Arc<Peers>) -> Self {
        Self {
            writer: UnitWriter::new(&settings),
            settings,
            peers,
            orders: OrderQueue::default(),
            pending: PendingReplies::default(),
            flights: VecDeque::new(),
            early_replies: 0,
            rollback: None,
            needs_flush: false,
            unsynced_since_us: None,
            last_commit_us: 0,
        }
    }

    /// Sets the shortest round-trip time to the server that has been measured so far.
    pub fn set_round_trip(&mut self, round_trip_us: u64) {
        let is_distant = round_trip_us >= DISTANT_US;
        self.writer.set_round_trip(round_trip_us, is_distant);
        self.peers.set_distant(is_distant);
    }

    /// Makes the worker time a sample of its statements, for [`Peers::list_slow_tables`].
    pub fn time_statements(&mut self) {
        self.pending.timer.is_enabled = true;
    }

    /// Queues an order.
    pub fn accept(&mut self, order: Order) {
        if let Order::Run {
            examine_until: Some(commit_lsn),
            ..
        } = order
        {
            self.writer.examine_until(commit_lsn);
        }
        self.orders.push(order);
    }

    /// The number of units that are queued or in flight.
    pub fn unit_count(&self) -> usize {
        self.orders.unit_count() + self.flights.len()
    }

    /// Writes as much as possible to the sink, and returns what the driver must do next.
    pub fn poll(&mut self, now_us: u64, sink: &mut impl Sink) -> Result<Next, OutOfStep> {
        self.pending.timer.set_time(now_us);
        while self.rollback.is_none() && self.advance(now_us, sink)? {
            self.needs_flush = true;
            if self.writer.stage() == WriteStage::Writing && sink.is_full() {
                return Ok(Next::Send);
            }
        }
        if std::mem::take(&mut self.needs_flush) {
            sink.flush();
            return Ok(Next::Send);
        }
        if self.pending.is_empty() && self.rollback.is_none() {
            self.on_all_answered(now_us, sink);
        }
        Ok(if self.can_roll_back() {
            Next::Rollback(self.writer.reset(self.pending.clear(), sink))
        } else if self.take_cancel() {
            Next::Cancel
        } else if !self.pending.is_empty() {
            Next::AwaitReply
        } else if !self.flights.is_empty() {
            Next::AwaitOrder {
                sync_after_ms: None,
            }
        } else if self.is_sync_overdue(now_us) {
            Next::Sync
        } else {
            let idle_ms = self
                .unsynced_since_us
                .map_or(KEEPALIVE_SYNC_MS, |_| SYNC_IDLE_MS);
            Next::AwaitOrder {
                sync_after_ms: Some(idle_ms),
            }
        })
    }

    /// Takes one step of writing. Returns false if none is possible.
    fn advance(&mut self, now_us: u64, sink: &mut impl Sink) -> Result<bool, OutOfStep> {
        match self.writer.stage() {
            WriteStage::Writing => {
                if let Err(failure) = self.writer.write(&mut self.pending.output(sink)) {
                    self.fail(failure);
                }
            }
            WriteStage::Complete => self.commit(sink),
            WriteStage::Counting if self.pending.is_empty() => {
                self.commit(sink);
                sink.flush();
            }
            _ => match self.next_order(now_us) {
                Some(order) => self.start(order, now_us, sink)?,
                None => return Ok(false),
            },
        }
        Ok(true)
    }

    fn next_order(&mut self, now_us: u64) -> Option<Order> {
        match self.writer.stage() {
            WriteStage::Idle if !self.is_sync_overdue(now_us) => self.orders.pop(),
            WriteStage::Open => self.orders.pop(),
            WriteStage::Split | WriteStage::Held => {
                self.orders.pop_decision(self.flights.back()?.attempt)
            }
            _ => None,
        }
    }

    fn start(&mut self, order: Order, now_us: u64, sink: &mut impl Sink) -> Result<(), OutOfStep> {
        match (order, self.writer.stage(), self.flights.back_mut()) {
            (
                Order::Run {
                    run,
                    unit,
                    commit,
                    overlap,
                    singly,
                    ..
                },
                WriteStage::Idle,
                _,
            ) => {
                if self.flights.is_empty() {
                    self.peers.became_busy();
                }
                self.unsynced_since_us.get_or_insert(now_us);
                let timeouts = self.peers.lock_timeouts();
                let overlaps = !matches!(overlap, AttemptOverlap::None);
                self.flights
                    .push_back(UnitInFlight::new(run, &unit, overlaps, timeouts, now_us));
                let out = &mut self.pending.output(sink);
                self.writer
                    .begin(&unit, commit, overlap, singly, timeouts, out);
            }
            (
                Order::Extend {
                    unit, extension, ..
                },
                WriteStage::Open,
                Some(flight),
            ) => {
                flight.extend(&extension, now_us);
                let age_ms = flight.timer.age_ms(now_us);
                let out = &mut self.pending.output(sink);
                self.writer.extend(unit, extension, age_ms, out);
            }
            (Order::Resume { .. }, WriteStage::Split, Some(flight)) => {
                flight.timer.start_late_changes(now_us);
                self.early_replies = self.pending.len();
                if self.early_replies > 0 {
                    sink.flush();
                }
                self.writer.resume(&mut self.pending.output(sink));
            }
            (Order::Commit { .. }, WriteStage::Held, Some(flight)) => {
                if flight.overlaps {
                    flight.timer.start_commit(now_us);
                }
                self.commit(sink);
            }
            (Order::Abandon { run, unit }, ..) => self.abandon(OrderedAttempt { run, unit }),
            (order, stage, _) => {
                let name = order.name();
                return Err(OutOfStep(format!("order {name} in stage {stage:?}")));
            }
        }
        Ok(())
    }

    fn commit(&mut self, sink: &mut impl Sink) {
        let out = &mut self.pending.output(sink);
        for oid in self
            .flights
            .back()
            .iter()
            .flat_map(|flight| &flight.missed_updates)
        {
            ChangeEncoder::write_missed_update(*oid, out);
        }
        self.writer.commit(out);
        if self.peers.several_are_busy() {
            // Another worker may be waiting for this COMMIT, so its reply must not be buffered.
            sink.flush();
        }
    }

    /// Processes the next reply.
    pub fn reply(
        &mut self,
        reply: Reply,
        now_us: u64,
        sink: &mut impl Sink,
    ) -> Result<(), OutOfStep> {
        let batched = self.pending.front().and_then(ExpectedReply::batched_oid);
        let overlaps = self.flights.front().is_some_and(|flight| flight.overlaps);
        let (rows, tag) = match reply {
            Reply::Completed(rows) => (rows, CommitTag::RollBack),
            Reply::Committed => (0, CommitTag::Commit),
            Reply::Resolved(resolved) => {
                if let Some(
                    ExpectedReply::Change {
                        mapped: Some(mapped),
                        ..
                    }
                    | ExpectedReply::Net { mapped, .. },
                ) = self.pending.front()
                    && let Some(flight) = self.flights.front_mut()
                {
                    flight.count_conflict(mapped, *resolved);
                }
                return Ok(());
            }
            Reply::Error(error) => {
                let rollback = self.rollback.get_or_insert_default();
                rollback.is_aborted = true;
                rollback.is_lock_timeout = error.is_lock_timeout();
                let failure = error.into_failure(self.pending.front());
                self.writer.statement_failed(batched, overlaps, &failure);
                // Replace a recorded failure, which may be a later unit's, but not a rerun request.
                if !rollback.failure.as_deref().is_some_and(is_rerun_request) {
                    rollback.failure = Some(Box::new(failure));
                }
                return Ok(());
            }
        };
        if let Some(took_us) = self.pending.time_reply(now_us)
            && let Some(due) = self.pending.front()
        {
            self.peers.lock_times().record_reply(due, rows, took_us);
        }
        if self.early_replies > 0
            && let Some(flight) = self.flights.back_mut()
        {
            self.early_replies -= 1;
            flight.timer.start_late_changes(now_us);
        }
        match (self.pending.complete(), self.flights.front_mut()) {
            (Some(ExpectedReply::Commit), Some(_)) => self.report_commit(tag, now_us, sink),
            (Some(due), Some(flight)) => {
                if let Err(failure) = flight.count(due, rows) {
                    self.writer.statement_failed(batched, overlaps, &failure);
                    self.fail(failure);
                }
            }
            _ => return Err(OutOfStep("a reply when none was due".to_owned())),
        }
        Ok(())
    }

    /// Runs when no reply is due. Pauses the timer of an open or split unit, or reports the outcome
    /// of a unit that waits for the engine's order to commit.
    fn on_all_answered(&mut self, now_us: u64, sink: &mut impl Sink) {
        let Some(flight) = self.flights.front_mut() else {
            return;
        };
        match self.writer.stage() {
            WriteStage::Open | WriteStage::Split => flight.timer.pause(now_us),
            WriteStage::Held if !flight.timer.is_stopped() => {
                flight.timer.stop(self.last_commit_us, now_us);
                if self.settings.on_missing == OnMissing::Error
                    && let Some((missing, place)) = flight.summary.missing.first().cloned()
                {
                    if let Some(row) = flight.summary.missing_rows.first() {
                        sink.unresolved(row);
                    }
                    return self.fail(Box::new(Failure::Missing { missing, place }));
                }
                sink.event(Event::Counted {
                    worker: self.settings.id,
                    run: flight.attempt.run,
                    unit: flight.attempt.unit,
                    missing: flight.may_depend_on_order(),
                });
            }
            _ => {}
        }
    }

    fn report_commit(&mut self, tag: CommitTag, now_us: u64, sink: &mut impl Sink) {
        let Some(mut flight) = self.flights.pop_front() else {
            return;
        };
        if self.flights.is_empty() {
            self.peers.became_idle();
        }
        let UnitTime { busy_us, late_us } = flight.timer.finish(self.last_commit_us, now_us);
        self.last_commit_us = now_us;
        if tag == CommitTag::Commit {
            self.peers.committed();
            sink.applied(&flight.summary);
        }
        sink.event(Event::Committed {
            worker: self.settings.id,
            run: flight.attempt.run,
            unit: flight.attempt.unit,
            tag,
            busy_us,
            late_us,
        });
    }

    fn fail(&mut self, failure: Box<Failure>) {
        let rollback = self.rollback.get_or_insert_default();
        rollback.failure.get_or_insert(failure);
    }

    fn abandon(&mut self, attempt: OrderedAttempt) {
        self.rollback.get_or_insert_default().abandoned = Some(attempt);
    }

    fn can_roll_back(&self) -> bool {
        let rollback = self.rollback.as_ref();
        rollback.is_some_and(|rollback| rollback.is_aborted || self.pending.is_empty())
    }

    /// Whether to cancel now: the server is running the abandoned unit, and no cancel was sent yet.
    fn take_cancel(&mut self) -> bool {
        let (Some(rollback), Some(oldest)) = (&mut self.rollback, self.flights.front()) else {
            return false;
        };
        let is_running = !rollback.is_aborted && !self.pending.is_empty();
        is_running
            && rollback.abandoned == Some(oldest.attempt)
            && !std::mem::replace(&mut rollback.is_cancelled, true)
    }

    /// True if the driver must call [`Self::send_stalled`] while a send does not finish.
    pub fn may_need_cancel(&self) -> bool {
        match &self.rollback {
            Some(rollback) => rollback.abandoned.is_some() && !rollback.is_cancelled,
            None => self.orders.has_abandon(),
        }
    }

    /// Handles a stalled send. Returns true if the driver must proceed as for [`Next::Cancel`].
    pub fn send_stalled(&mut self) -> bool {
        if self.rollback.is_none()
            && let Some(attempt) = self.flights.front().map(|flight| flight.attempt)
            && self.orders.take_abandon(attempt)
        {
            self.abandon(attempt);
        }
        self.take_cancel()
    }

    /// Call after [`Next::Rollback`]. Reports the oldest unit in flight; drops the later ones.
    pub fn rolled_back(&mut self, sink: &mut impl Sink) {
        self.synced();
        let (Some(rollback), Some(flight)) = (self.rollback.take(), self.flights.pop_front())
        else {
            return;
        };
        self.flights.clear();
        self.early_replies = 0;
        self.peers.became_idle();
        let (worker, OrderedAttempt { run, unit }) = (self.settings.id, flight.attempt);
        if rollback.abandoned == Some(flight.attempt) {
            sink.event(Event::Abandoned { worker, run, unit });
        } else if let Some(failure) = rollback.failure {
            if rollback.is_lock_timeout {
                self.peers.lock_timed_out(flight.lock_timeouts);
            }
            self.orders.fail(run);
            sink.event(Event::Failed {
                worker,
                run,
                unit,
                failure,
            });
        }
    }

    /// Records that the server has answered a Sync.
    pub fn synced(&mut self) {
        self.unsynced_since_us = None;
    }

    fn is_sync_overdue(&self, now_us: u64) -> bool {
        self.unsynced_since_us
            .is_some_and(|since_us| now_us.saturating_sub(since_us) > SYNC_LATEST_US)
    }
}

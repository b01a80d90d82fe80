//! One pass over parked changes: feeds the engine, and carries messages between it and its worker.
//!
//! A pass ends when everything that it has read is committed, or when the engine wants the changes
//! read again. The engine outlives such a pass, so it knows which failures it has met before.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use walbraid_apply::engine::{self, Engine, ParkedRecord};
use walbraid_apply::protocol::action::{Action, Report};
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::retry_rule::Cause as RetryCause;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Lsn, StopKind};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::session::WriterSession;

use super::ReplayScope;
use crate::table_sync::loader::parked::{ParkedChanges, ParkedCursor, ReplayContext};
use crate::worker::driver::{PoolMessage, WorkerConfig, WorkerDriver, WorkerRole};

/// How much work the engine is given ahead, by its own measurement. More would prolong the turn.
const AHEAD_US: u64 = 500_000;

/// The bounds of that work. The lower one applies until a unit has been measured.
const AHEAD_TRANSACTIONS: (u64, u64) = (32, 6_144);

/// How a pass ended.
pub(super) enum PassEnd {
    /// Every change below this LSN is applied.
    Applied { below: Lsn, size_bytes: u64 },
    /// The remaining changes must be read and mapped again.
    ReadAgain,
}

/// An engine that applies parked changes.
pub(super) struct ReplayPass<'a> {
    context: ReplayContext<'a>,
    scope: ReplayScope<'a>,
    engine: Engine,
    began: Instant,
    actions: Vec<Action>,
    wake_at_ms: Option<u64>,
    is_full: bool,
    must_read_again: bool,
}

impl<'a> ReplayPass<'a> {
    pub(super) fn new(
        context: ReplayContext<'a>,
        config: engine::Config,
        scope: ReplayScope<'a>,
    ) -> Self {
        let mut engine = Engine::new(config, start(context));
        engine.detect_conflicts();
        Self {
            context,
            scope,
            engine,
            began: Instant::now(),
            actions: Vec::new(),
            wake_at_ms: None,
            is_full: false,
            must_read_again: false,
        }
    }

    /// Applies `first` and the rows that follow at `cursor`. After an error, `session` is lost.
    pub(super) async fn run(
        &mut self,
        session: WriterSession,
        changes: &mut ParkedChanges,
        cursor: ParkedCursor,
        first: Vec<ParkedRecord>,
    ) -> Result<(WriterSession, PassEnd), Failure> {
        let (loader, conflicts) = (self.context.loader, ConflictInbox::default());
        let (config, metrics) = (&loader.config, &loader.metrics);
        let config = WorkerConfig::alone(WorkerRole::Replay, config, metrics, &conflicts);
        // The engine's in-flight limits bound both channels.
        let (orders, inbox) = mpsc::unbounded_channel();
        let (reports, mut events) = mpsc::unbounded_channel();
        let worker = WorkerDriver::new(config, session, inbox, reports).serve();
        let feed = self.feed(changes, cursor, first.into(), orders, &mut events);
        let ended = Box::pin(async { tokio::try_join!(worker, feed) }).await?;
        conflicts.record_missing(self.context.marks).await?;
        if std::mem::take(&mut self.must_read_again) {
            self.engine.resume(start(self.context));
            (self.wake_at_ms, self.is_full) = (None, false);
        }
        Ok(ended)
    }

    /// The worker ends when this function drops `orders`.
    async fn feed(
        &mut self,
        changes: &mut ParkedChanges,
        mut cursor: ParkedCursor,
        mut page: VecDeque<ParkedRecord>,
        orders: mpsc::UnboundedSender<PoolMessage>,
        events: &mut mpsc::UnboundedReceiver<Event>,
    ) -> Result<PassEnd, Failure> {
        let (mut below, mut size_bytes) = (None, 0);
        let deadline = self.scope.turn.map(|turn| Instant::now() + turn);
        let mut fed = self.engine.status().transactions_applied;
        while !self.must_read_again {
            let status = self.engine.status();
            let ahead = status.transaction_us.map_or(0, |us| AHEAD_US / us.max(1));
            let ahead = ahead.clamp(AHEAD_TRANSACTIONS.0, AHEAD_TRANSACTIONS.1);
            let room = (status.transactions_applied + ahead).saturating_sub(fed) as usize;
            if let Ok(event) = events.try_recv() {
                self.report(event, &orders)?;
            } else if let Some(below) = below
                && status.units + status.window_transactions == 0
            {
                return Ok(PassEnd::Applied { below, size_bytes });
            } else if below.is_some() || self.is_full || room == 0 {
                let event = self.next_event(events).await;
                self.report(event, &orders)?;
            } else if !page.is_empty() {
                let is_late = !cursor.is_at_end && deadline.is_some_and(|at| Instant::now() >= at);
                for record in page.drain(..room.min(page.len())) {
                    let (commit_lsn, is_last) = (record.commit_lsn, record.is_last);
                    size_bytes += record.size_bytes as u64;
                    fed += u64::from(is_last);
                    self.handle(Event::Parked(record), &orders)?;
                    if is_late && is_last {
                        below = Some(Lsn(commit_lsn.0 + 1));
                        break;
                    }
                }
                self.handle(Event::Tick, &orders)?;
                // The worker runs in the same task.
                tokio::task::yield_now().await;
            } else if cursor.is_at_end {
                below = Some(self.scope.end);
            } else {
                page = changes.read_page(self.context, &mut cursor).await?.into();
            }
        }
        Ok(PassEnd::ReadAgain)
    }

    /// Waits for the worker or for the engine's timer.
    async fn next_event(&mut self, events: &mut mpsc::UnboundedReceiver<Event>) -> Event {
        let pause_ms = self
            .wake_at_ms
            .map(|at_ms| at_ms.saturating_sub(self.now_ms()));
        let timer = tokio::time::sleep(Duration::from_millis(pause_ms.unwrap_or_default()));
        tokio::select! {
            Some(event) = events.recv() => event,
            () = timer, if pause_ms.is_some() => {
                self.wake_at_ms = None;
                Event::Tick
            }
            // The worker has failed, and its error ends the pass.
            else => std::future::pending().await,
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn report(
        &mut self,
        event: Event,
        orders: &mpsc::UnboundedSender<PoolMessage>,
    ) -> Result<(), Failure> {
        if matches!(event, Event::Committed { .. } | Event::Consumed { .. }) {
            self.scope.activity.fetch_add(1, Ordering::Relaxed);
        }
        let is_commit = matches!(event, Event::Committed { .. });
        self.handle(event, orders)?;
        if is_commit {
            // No offset waits for a flush, and the engine would keep a mark for each unit.
            let lsn = Lsn(u64::MAX);
            self.handle(Event::Flushed { lsn }, orders)?;
        }
        Ok(())
    }

    fn handle(
        &mut self,
        event: Event,
        orders: &mpsc::UnboundedSender<PoolMessage>,
    ) -> Result<(), Failure> {
        let mut actions = std::mem::take(&mut self.actions);
        self.engine.handle(self.now_ms(), event, &mut actions);
        let mut asks_blocked = false;
        for action in actions.drain(..) {
            match PoolMessage::convert_action(action) {
                // A worker that is gone ends the pass with its error.
                Ok((_, order)) => drop(orders.send(PoolMessage::Order(order))),
                Err(Action::AskBlocked) => asks_blocked = true,
                Err(action) => self.act(action)?,
            }
        }
        self.actions = actions;
        if asks_blocked {
            // A single worker waits for no other.
            return self.handle(Event::Blocked { waits: Vec::new() }, orders);
        }
        Ok(())
    }

    /// Other actions concern the log, prepared transactions or further workers.
    fn act(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::PauseFetch => self.is_full = true,
            Action::ResumeFetch => self.is_full = false,
            Action::WakeAt { at_ms } => self.wake_at_ms = Some(at_ms),
            Action::TakeOver { .. } => self.must_read_again = true,
            Action::Stop(stop) => return Err(Failure::Definite(*stop)),
            Action::Report(Report::Retrying { cause, message, .. }) => {
                // The loader retries what can last, because it notices a superseded request.
                let cause = match cause {
                    RetryCause::Deadlock | RetryCause::Serialization => {
                        tracing::info!(
                            event = "parked_changes_retried",
                            cause = cause.name(),
                            "retrying parked changes: {message}"
                        );
                        return Ok(());
                    }
                    RetryCause::Cancelled => Cause::Cancel,
                    RetryCause::LockTimeout => Cause::Lock,
                    RetryCause::DiskFull => Cause::DiskFull,
                    RetryCause::ReadOnly => Cause::ReadOnly,
                    RetryCause::Resources => Cause::Resources,
                    _ => Cause::Connection,
                };
                return Err(Failure::transient(
                    cause,
                    StopKind::SubscriberError,
                    message,
                ));
            }
            _ => {}
        }
        Ok(())
    }
}

fn start(context: ReplayContext<'_>) -> Position {
    Position::start(context.loader.stream.incarnation, Lsn(0))
}

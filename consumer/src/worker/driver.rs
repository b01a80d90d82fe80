//! Runs the worker state machine (`walbraid_apply::worker`) on a PostgreSQL session.
//!
//! The driver owns the socket and the timers, and makes no decisions. One task owns both halves of
//! the connection, and every send also reads, so client and server never both wait to write.
//!
//! A lost session ends the driver. The engine then determines whether the last COMMIT succeeded.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use walbraid_apply::change::failure::ServerFailure;
use walbraid_apply::protocol::action::Action;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::worker::{Next, Order, OutOfStep, Peers, Reply, ServerError, Settings, Worker};
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_schemas::error::StopKind;
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::session::WriterSession;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_wire::{BackendMessage, Command, SqlState};

use crate::worker::conflicts::ConflictReporter;
use crate::worker::loss::SessionErrorSlot;
use crate::worker::reporter::WorkerReporter;
use crate::worker::sink::SessionSink;

/// Time after which a send that has not finished is reported to the worker as stalled.
const STALL_MS: u64 = 20;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WorkerRole {
    Lane,
    /// Parked changes, which are already in a lane's metrics. See `worker::parked`.
    Replay,
    /// The rows of a transaction with schema changes. The lane counts that transaction afterwards.
    SchemaChanges,
}

pub(crate) struct WorkerConfig {
    pub(crate) id: WorkerId,
    pub(crate) stream: String,
    pub(crate) ledger: Option<LaneProgressMap>,
    /// The row id of lane 0.
    pub(crate) lane_id: i32,
    pub(crate) role: WorkerRole,
    pub(crate) on_missing: OnMissing,
    pub(crate) truncate_cascade: bool,
    /// The timeout of statements that should return at once.
    pub(crate) answer_limit: Option<Duration>,
    pub(crate) metrics: LaneMetrics,
    pub(crate) conflicts: ConflictInbox,
    pub(crate) loss: SessionErrorSlot,
    pub(crate) peers: Arc<Peers>,
}

impl WorkerConfig {
    /// The configuration of a worker that belongs to no pool.
    pub(crate) fn alone(
        role: WorkerRole,
        config: &ConsumerConfig,
        metrics: &LaneMetrics,
        conflicts: &ConflictInbox,
    ) -> Self {
        Self {
            id: WorkerId(0),
            stream: config.stream.clone(),
            ledger: None,
            lane_id: 0,
            role,
            on_missing: config.apply.on_missing,
            truncate_cascade: config.apply.truncate_cascade && role != WorkerRole::Replay,
            answer_limit: config.subscriber.answer_limit(),
            metrics: metrics.clone(),
            conflicts: conflicts.clone(),
            loss: SessionErrorSlot::default(),
            peers: Arc::default(),
        }
    }
}

pub(crate) enum PoolMessage {
    Order(Order),
    /// The worker is no longer needed: it drops its replication origin when the channel closes.
    Leave,
}

impl PoolMessage {
    /// Converts an action to a worker's ID and order. Returns any other action unchanged in `Err`.
    pub(crate) fn convert_action(action: Action) -> Result<(WorkerId, Order), Action> {
        Ok(match action {
            Action::Run {
                worker,
                run,
                unit,
                commit,
                overlap,
                singly,
                examine_until,
            } => (
                worker,
                Order::Run {
                    run,
                    unit,
                    commit,
                    overlap,
                    singly,
                    examine_until,
                },
            ),
            Action::Extend {
                worker,
                run,
                unit,
                extension,
            } => (
                worker,
                Order::Extend {
                    run,
                    unit,
                    extension,
                },
            ),
            Action::Resume { worker, run, .. } => (worker, Order::Resume { run }),
            Action::Commit { worker, run, .. } => (worker, Order::Commit { run }),
            Action::Abandon { worker, run, unit } => (worker, Order::Abandon { run, unit }),
            other => return Err(other),
        })
    }
}

pub(crate) struct WorkerDriver {
    config: WorkerConfig,
    worker: Worker,
    sink: SessionSink,
    inbox: mpsc::UnboundedReceiver<PoolMessage>,
    started: Instant,
    is_leaving: bool,
}

impl WorkerDriver {
    pub(crate) fn new(
        config: WorkerConfig,
        session: WriterSession,
        inbox: mpsc::UnboundedReceiver<PoolMessage>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let mut settings = Settings::new(config.id, session.version.major, config.on_missing);
        settings.truncate_cascade = config.truncate_cascade;
        settings.statement_timeout_ms = session.statement_timeout_ms;
        settings.lock_timeout_ms = session.lock_timeout_ms;
        let reporter = WorkerReporter {
            stream: config.stream.clone(),
            server_version: session.version.number(),
            metrics: config.metrics.clone(),
            role: config.role,
            conflicts: ConflictReporter::new(config.conflicts.clone()),
            events,
        };
        let mut worker = Worker::new(settings, Arc::clone(&config.peers));
        if config.role == WorkerRole::Lane {
            worker.time_statements();
        }
        Self {
            worker,
            sink: SessionSink::new(session, reporter, config.lane_id)
                .with_ledger(config.ledger.clone()),
            config,
            inbox,
            started: Instant::now(),
            is_leaving: false,
        }
    }

    /// Works until the inbox is closed and every due reply is read, or the session is lost.
    pub(crate) async fn run(mut self) {
        if let Err(failure) = self.work().await {
            self.config.loss.record(failure);
            return self.sink.reporter.event(Event::SessionLost);
        }
        if self.is_leaving {
            self.drop_origin().await;
        }
        let _ = self.sink.session.sender.close().await;
    }

    /// Like [`Self::run`], but returns the session, with no transaction open.
    pub(crate) async fn serve(mut self) -> Result<WriterSession, Failure> {
        self.work().await?;
        self.sink.session.roll_back(&[]).await?;
        Ok(self.sink.session)
    }

    /// Runs one order until the worker needs another, then sends a Sync. The inbox must be closed.
    pub(crate) async fn run_order(&mut self, order: Order) -> Result<(), Failure> {
        self.worker.accept(order);
        self.work().await?;
        self.sync().await
    }

    pub(crate) fn session(&mut self) -> &mut WriterSession {
        &mut self.sink.session
    }

    async fn work(&mut self) -> Result<(), Failure> {
        loop {
            self.read_replies()?;
            while let Ok(message) = self.inbox.try_recv() {
                self.accept(message);
            }
            self.worker
                .set_round_trip(self.sink.session.round_trip_us());
            let next = self.worker.poll(self.now_us(), &mut self.sink);
            match next.map_err(out_of_step)? {
                Next::Send => self.send().await?,
                Next::Cancel => self.cancel().await,
                Next::Rollback(statements) => {
                    self.sink.session.roll_back(&statements).await?;
                    self.worker.rolled_back(&mut self.sink);
                }
                Next::Sync => self.sync().await?,
                Next::AwaitReply => self.await_reply().await?,
                Next::AwaitOrder { sync_after_ms } => {
                    if !self.await_order(sync_after_ms).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn accept(&mut self, message: PoolMessage) {
        match message {
            PoolMessage::Order(order) => self.worker.accept(order),
            PoolMessage::Leave => self.is_leaving = true,
        }
    }

    fn read_replies(&mut self) -> Result<(), Failure> {
        let now_us = self.now_us();
        while let Some(message) = self.sink.session.receiver.try_next()? {
            let reply = match message {
                BackendMessage::NoticeResponse(notice) => {
                    self.sink.reporter.conflicts.notice(*notice)
                }
                message => convert_reply(message, &self.sink.session.role)?,
            };
            if let Some(reply) = reply {
                let result = self.worker.reply(reply, now_us, &mut self.sink);
                result.map_err(out_of_step)?;
            }
        }
        Ok(())
    }

    async fn await_reply(&mut self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            filled = self.sink.session.receiver.fill() => { filled?; }
            Some(message) = self.inbox.recv() => self.accept(message),
        }
        Ok(())
    }

    /// Returns false if the inbox is closed. Also reads the socket, to notice a lost session.
    async fn await_order(&mut self, sync_after_ms: Option<u64>) -> Result<bool, Failure> {
        let idle = Duration::from_millis(sync_after_ms.unwrap_or_default());
        tokio::select! {
            biased;
            filled = self.sink.session.receiver.fill() => { filled?; }
            message = self.inbox.recv() => match message {
                Some(message) => self.accept(message),
                None => return Ok(false),
            },
            () = tokio::time::sleep(idle), if sync_after_ms.is_some() => {
                in_time(self.config.answer_limit, self.sync()).await?;
            }
        }
        Ok(true)
    }

    /// Sends the buffer, and accepts orders meanwhile. Also reads replies, to time them correctly.
    async fn send(&mut self) -> Result<(), Failure> {
        loop {
            let may_need_cancel = self.worker.may_need_cancel();
            let session = &mut self.sink.session;
            tokio::select! {
                biased;
                sent = session.sender.send_reading(&mut session.receiver) => return Ok(sent?),
                Some(message) = self.inbox.recv() => self.accept(message),
                () = tokio::time::sleep(Duration::from_millis(STALL_MS)) => {
                    self.read_replies()?;
                    if may_need_cancel && self.worker.send_stalled() {
                        self.cancel().await;
                    }
                }
            }
        }
    }

    async fn sync(&mut self) -> Result<(), Failure> {
        self.sink.session.sync().await?;
        self.worker.synced();
        Ok(())
    }

    /// Cancels the running statement. If the request fails, the statement runs to its end. If the
    /// request arrives late and cancels another unit, the engine retries that unit.
    async fn cancel(&mut self) {
        let cancel = async { Ok(self.sink.session.cancel.cancel().await?) };
        if let Err(failure) = in_time(self.config.answer_limit, cancel).await {
            let (stream, message) = (&self.config.stream, failure.into_stop().message);
            tracing::debug!(stream, message, "cancel request failed");
        }
    }

    /// No other owner can be using the origin, because this session still shares the lane's lock.
    async fn drop_origin(&mut self) {
        let dropped = self.sink.session.drop_origin();
        if let Err(failure) = in_time(self.config.answer_limit, dropped).await {
            let (stream, message) = (&self.config.stream, failure.into_stop().message);
            tracing::debug!(stream, message, "origin was not dropped");
        }
    }
}

fn convert_reply(message: BackendMessage, role: &str) -> Result<Option<Reply>, Failure> {
    Ok(Some(match message {
        BackendMessage::CommandComplete(tag) => match tag.command {
            Command::Commit => Reply::Committed,
            _ => Reply::Completed(tag.rows.unwrap_or_default()),
        },
        BackendMessage::ErrorResponse(error) if error.ends_session() => {
            return Err(walbraid_wire::Error::Server(error).into());
        }
        BackendMessage::ErrorResponse(error) => {
            let lacks_privilege = error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE;
            let fields = ServerFailure {
                sqlstate: error.sqlstate.code().to_owned(),
                message: error.message,
                detail: error.detail,
                hint: error.hint,
                schema: error.schema,
                table: error.table,
                column: error.column,
                constraint: error.constraint,
                role: lacks_privilege.then(|| role.to_owned()),
            };
            Reply::Error(Box::new(ServerError::new(fields, error.context)))
        }
        BackendMessage::ReadyForQuery(_) => {
            let message = "unexpected ReadyForQuery from the subscriber".to_owned();
            return Err(Failure::definite(StopKind::Internal, message));
        }
        _ => return Ok(None),
    }))
}

fn out_of_step(error: OutOfStep) -> Failure {
    Failure::definite(StopKind::Internal, error.to_string())
}

//! The worker pool of an epoch: sessions that apply, and a task for each.
//!
//! The first sessions are opened before anything is applied, as many as the subscriber has origins
//! for; further ones join while work goes on, one at a time, in a task of their own, so that the
//! lane does not wait for them. A worker's number is its place here, and part of the name of its
//! origin: so one that leaves is gone before another joins under its number.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::protocol::old_row::ReadId;
use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::worker::{Order, Peers};
use walbraid_reader::config::{Config, application_name};
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_reader::metrics::LaneMetrics;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{Stop, StopKind};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::fence::Ownership;
use walbraid_subscriber::database::locks::LockMonitor;
use walbraid_subscriber::database::origin::LaneOrigins;
use walbraid_subscriber::database::session::{SessionConfig, WriterSession};
use walbraid_wire::ConnectOptions;

use crate::worker::driver::{PoolMessage, WorkerConfig, WorkerDriver, WorkerRole};
use crate::worker::loss::SessionErrorSlot;
use crate::worker::old_values::OldValues;

/// Sessions that a lane opens when it needs them: catalogue, locks, old values. Where connections
/// are short, workers leave that many; without the first nothing could be applied.
const OTHER_SESSIONS: usize = 3;

/// What workers need to know about the stream's other lanes.
#[derive(Clone)]
pub(crate) struct BundleConfig {
    /// The row id of lane 0.
    pub(crate) leader_id: i32,
    /// The bundle's lanes after the first.
    pub(crate) others: Vec<Ownership>,
    pub(crate) ledger: Option<LaneProgressMap>,
    /// Whether other engines apply the stream too.
    pub(crate) has_peers: bool,
}

/// The lane that a pool applies.
pub(crate) struct PoolConfig<'a> {
    pub(crate) config: &'a Config,
    pub(crate) number: u32,
    pub(crate) ownership: Ownership,
    pub(crate) bundle: BundleConfig,
    /// None if the role may not use replication origins.
    pub(crate) origins: Option<LaneOrigins>,
    pub(crate) metrics: &'a LaneMetrics,
    pub(crate) conflicts: ConflictInbox,
    /// Workers that leave keep their origins, by which rows are attributed to this stream.
    pub(crate) keeps_origins: bool,
}

/// What every worker of a lane is made with.
#[derive(Clone)]
struct WorkerTemplate {
    stream: String,
    lane: u32,
    subscriber: ConnectOptions,
    statement_timeout_ms: u64,
    lock_timeout_ms: u64,
    open_limit: Option<Duration>,
    answer_limit: Option<Duration>,
    ownership: Ownership,
    bundle: BundleConfig,
    origins: Option<LaneOrigins>,
    on_missing: OnMissing,
    truncate_cascade: bool,
    metrics: LaneMetrics,
    conflicts: ConflictInbox,
    keeps_origins: bool,
    peers: Arc<Peers>,
    /// How many there are connections for, where they were short.
    most: usize,
}

/// A worker that runs.
struct RunningWorker {
    orders: mpsc::UnboundedSender<PoolMessage>,
    process_id: i32,
    task: JoinHandle<()>,
}

/// The workers of an epoch.
pub(crate) struct WorkerPool {
    plan: WorkerTemplate,
    members: Vec<RunningWorker>,
    /// By worker; they outlive the members.
    origins: Vec<Arc<str>>,
    joining: Option<JoinHandle<Result<WriterSession, Failure>>>,
    /// One more session is to be opened, once those that leave are gone.
    wanted: bool,
    /// Workers that were told to leave.
    leaving: Vec<JoinHandle<()>>,
    /// The last session that was asked for could not be had.
    short_of: Option<StopKind>,
    events: mpsc::UnboundedSender<Event>,
    loss: SessionErrorSlot,
    locks: LockMonitor,
    old_values: OldValues,
}

impl WorkerPool {
    /// Opens that many sessions, or as many as there are origins for, then starts their workers; on
    /// failure none is left.
    pub(crate) async fn open(
        lane: PoolConfig<'_>,
        workers: usize,
        (events, loss): (mpsc::UnboundedSender<Event>, SessionErrorSlot),
    ) -> Result<Self, Failure> {
        let subscriber = &lane.config.subscriber;
        let name = |of| application_name(&lane.config.stream, lane.number, of);
        let reports = (events.clone(), lane.metrics.clone());
        let answer_limit = subscriber.answer_limit();
        let mut pool = Self {
            plan: WorkerTemplate {
                stream: lane.config.stream.clone(),
                lane: lane.number,
                subscriber: subscriber.worker(),
                statement_timeout_ms: subscriber.statement_timeout_ms,
                lock_timeout_ms: subscriber.lock_timeout_ms,
                open_limit: subscriber.open_limit(),
                answer_limit,
                ownership: lane.ownership,
                bundle: lane.bundle,
                origins: lane.origins,
                on_missing: lane.config.apply.on_missing,
                truncate_cascade: lane.config.apply.truncate_cascade,
                metrics: lane.metrics.clone(),
                conflicts: lane.conflicts,
                keeps_origins: lane.keeps_origins,
                peers: Arc::default(),
                most: usize::MAX,
            },
            members: Vec::new(),
            origins: Vec::new(),
            joining: None,
            wanted: false,
            leaving: Vec::new(),
            short_of: None,
            locks: LockMonitor::new(
                subscriber.side(),
                name("locks"),
                answer_limit,
                events.clone(),
            ),
            old_values: OldValues::new(
                subscriber.side(),
                name("old values"),
                answer_limit,
                reports,
            ),
            events,
            loss,
        };
        let mut sessions = Vec::new();
        for number in 0..workers {
            match pool.plan.clone().session(number).await {
                Ok(session) => sessions.push(session),
                Err(failure) if number > 0 && failure.is_for_want_of_origins() => {
                    pool.refused(failure);
                    break;
                }
                Err(failure) if number > 0 && failure.is_for_want_of_resources() => {
                    pool.plan.most = number.saturating_sub(OTHER_SESSIONS).max(1);
                    sessions.truncate(pool.plan.most);
                    pool.refused(failure);
                    break;
                }
                Err(failure) => return Err(failure),
            }
        }
        for session in sessions {
            pool.add(session);
        }
        Ok(pool)
    }

    fn add(&mut self, session: WriterSession) -> WorkerId {
        let plan = &self.plan;
        let id = WorkerId(self.members.len());
        let (orders, taken_orders) = mpsc::unbounded_channel();
        let config = WorkerConfig {
            id,
            stream: plan.stream.clone(),
            ledger: plan.bundle.ledger.clone(),
            lane_id: plan.bundle.leader_id,
            role: WorkerRole::Lane,
            on_missing: plan.on_missing,
            truncate_cascade: plan.truncate_cascade,
            answer_limit: plan.answer_limit,
            metrics: plan.metrics.clone(),
            conflicts: plan.conflicts.clone(),
            loss: self.loss.clone(),
            peers: Arc::clone(&plan.peers),
        };
        let process_id = session.process_id;
        self.origins.truncate(id.0);
        self.origins.extend(session.origin().map(Arc::from));
        let worker = WorkerDriver::new(config, session, taken_orders, self.events.clone());
        self.members.push(RunningWorker {
            orders,
            process_id,
            task: tokio::spawn(worker.run()),
        });
        id
    }

    /// One more session is to be opened.
    pub(crate) fn connect(&mut self) {
        self.wanted = true;
    }

    /// Has the last worker, which has nothing to do, end its session and give its origin back.
    pub(crate) fn disconnect(&mut self, worker: WorkerId) {
        let number = self.members.len().checked_sub(1);
        if number == Some(worker.0)
            && let Some(member) = self.members.pop()
        {
            if !self.plan.keeps_origins {
                let _ = member.orders.send(PoolMessage::Leave);
            }
            self.leaving.push(member.task);
            tracing::debug!(lane = self.plan.lane, worker = worker.0, "releasing worker");
        }
    }

    /// One more session could not be had: what is there goes on. Said once for each reason, until
    /// one can; that the subscriber is away is told by those that are there.
    pub(crate) fn refused(&mut self, failure: Failure) {
        let lane = self.plan.lane;
        let Stop {
            kind,
            message,
            hint,
            ..
        } = failure.into_stop();
        let is_known = kind == StopKind::ServerUnreachable;
        if self.short_of.replace(kind) == Some(kind) || is_known {
            tracing::debug!(lane, "cannot add a worker: {message}");
        } else {
            let hint = hint.unwrap_or_default();
            tracing::warn!(
                event = "worker_not_added",
                lane,
                hint,
                "cannot add a worker: {message}"
            );
        }
    }

    pub(crate) fn share_peers(&self) -> Arc<Peers> {
        Arc::clone(&self.plan.peers)
    }

    pub(crate) fn is_distant(&self) -> bool {
        self.plan.peers.is_distant()
    }

    /// How many workers there are.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// The worker of the session that is being opened, once it is; never, if none is.
    pub(crate) async fn joined(&mut self) -> Result<WorkerId, Failure> {
        while let Some(task) = self.leaving.last_mut() {
            let _ = task.await;
            self.leaving.pop();
        }
        if std::mem::take(&mut self.wanted) {
            let session = self.plan.clone().session(self.members.len());
            self.joining.get_or_insert_with(|| tokio::spawn(session));
        }
        let Some(joining) = &mut self.joining else {
            return std::future::pending().await;
        };
        let opened = joining.await;
        self.joining = None;
        match opened {
            Ok(session) => {
                let worker = self.add(session?);
                self.short_of = None;
                Ok(worker)
            }
            Err(error) => {
                let message = format!("the task that opens a worker's session failed: {error}");
                Err(Failure::definite(StopKind::Internal, message))
            }
        }
    }

    /// Gives a worker something to do.
    pub(crate) fn order(&self, worker: WorkerId, order: Order) {
        if let (Some(ledger), Order::Run { unit, .. }) = (&self.plan.bundle.ledger, &order) {
            ledger.begin_unit(unit);
        }
        // A worker that is gone has reported its session lost, or the epoch is ending.
        if let Some(member) = self.members.get(worker.0) {
            let _ = member.orders.send(PoolMessage::Order(order));
        }
    }

    /// Makes a worker resolve the unique violations of units up to this commit LSN.
    pub(crate) fn examine_until(&self, worker: WorkerId, commit_lsn: Lsn) {
        if let Some(member) = self.members.get(worker.0) {
            let _ = member.orders.send(PoolMessage::ExamineUntil(commit_lsn));
        }
    }

    /// The origin that a worker holds.
    pub(crate) fn origin(&self, worker: WorkerId) -> Option<Arc<str>> {
        self.origins.get(worker.0).map(Arc::clone)
    }

    /// Has the subscriber asked which of the workers wait for locks of others.
    pub(crate) fn ask_blocked(&mut self) {
        let processes = self.members.iter().map(|member| member.process_id);
        self.locks.ask(processes.collect());
    }

    /// Has old values of rows read.
    pub(crate) fn read_old_values(
        &mut self,
        read: ReadId,
        table: Arc<Mapped>,
        keys: Vec<Vec<String>>,
    ) {
        self.old_values.read(read, table, keys);
    }

    /// True if some worker ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.members.iter().any(|member| member.task.is_finished())
    }

    /// Gives out nothing any more, and waits at most `limit` until all that was given out is done.
    /// Returns false if a worker had to be ended.
    pub(crate) async fn finish(&mut self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        self.stop_joining().await;
        self.locks.end().await;
        self.old_values.end().await;
        let mut all = true;
        let mut tasks = std::mem::take(&mut self.leaving);
        for member in self.members.drain(..) {
            drop(member.orders);
            tasks.push(member.task);
        }
        for mut task in tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                all = false;
                task.abort();
                let _ = task.await;
            }
        }
        all
    }

    /// Drops all sessions.
    pub(crate) async fn abort(&mut self) {
        self.stop_joining().await;
        self.locks.end().await;
        self.old_values.end().await;
        let working = self.members.drain(..).map(|member| member.task);
        let tasks: Vec<_> = working.chain(self.leaving.drain(..)).collect();
        tasks.iter().for_each(JoinHandle::abort);
        for task in tasks {
            let _ = task.await;
        }
    }

    async fn stop_joining(&mut self) {
        if let Some(joining) = self.joining.take() {
            joining.abort();
            let _ = joining.await;
        }
    }
}

impl WorkerTemplate {
    fn origin(&self, number: usize) -> Option<String> {
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        Some(self.origins.as_ref()?.worker(number))
    }

    /// Opens the session of a worker.
    async fn session(self, number: usize) -> Result<WriterSession, Failure> {
        if number >= self.most {
            let message = "the subscriber had too few free connections at startup".to_owned();
            let kind = StopKind::SubscriberError;
            return Err(Failure::transient(Cause::Resources, kind, message));
        }
        let name = format!("worker {number}");
        let bundle = &self.bundle;
        let shared = self.origins.clone().filter(|_| bundle.has_peers);
        let config = SessionConfig {
            other_lanes: bundle.ledger.is_some().then(|| bundle.others.clone()),
            shared_origins: shared.map(|origins| (origins, bundle.leader_id)),
            options: self.subscriber.clone(),
            application_name: application_name(&self.stream, self.lane, &name),
            statement_timeout_ms: self.statement_timeout_ms,
            lock_timeout_ms: self.lock_timeout_ms,
        };
        let origin = self.origin(number);
        let opening = WriterSession::open(&config, &self.ownership, origin.as_deref());
        in_time(self.open_limit, opening).await
    }
}

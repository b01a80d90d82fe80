//! The worker pool of an epoch: one subscriber session and one task for each worker.
//!
//! The first sessions are opened before anything is applied. Further ones are opened one at a time
//! in a separate task, so that the lane does not wait for them. A worker's ID is its index in the
//! pool and part of its origin's name, so a leaving worker must end before its ID is reused.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::worker::{Order, Peers};
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_subscriber::config::{ConsumerConfig, application_name};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::fence::Ownership;
use walbraid_subscriber::database::locks::LockMonitor;
use walbraid_subscriber::database::origin::LaneOrigins;
use walbraid_subscriber::database::session::{SessionConfig, WriterSession};
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_wire::ConnectOptions;

use crate::worker::driver::{PoolMessage, WorkerConfig, WorkerDriver, WorkerRole};
use crate::worker::loss::SessionErrorSlot;

/// A lane opens this many other sessions on demand: for the catalog (essential for applying) and
/// for lock waits. If connections are scarce, the pool leaves that many free.
const OTHER_SESSIONS: usize = 2;

#[derive(Clone)]
pub(crate) struct BundleConfig {
    /// The row id of lane 0.
    pub(crate) leader_id: i32,
    /// The ownership of the bundle's lanes other than the first.
    pub(crate) others: Vec<Ownership>,
    pub(crate) ledger: Option<LaneProgressMap>,
    /// Whether other engines apply the stream too.
    pub(crate) has_peers: bool,
}

pub(crate) struct PoolConfig<'a> {
    pub(crate) config: &'a ConsumerConfig,
    pub(crate) number: u32,
    pub(crate) ownership: Ownership,
    pub(crate) bundle: BundleConfig,
    /// None if the role may not use replication origins.
    pub(crate) origins: Option<LaneOrigins>,
    pub(crate) metrics: &'a LaneMetrics,
    pub(crate) conflicts: ConflictInbox,
    /// Whether a leaving worker keeps its origin, which attributes its rows to this stream.
    pub(crate) keeps_origins: bool,
}

#[derive(Clone)]
struct WorkerTemplate {
    stream: String,
    lane: u32,
    subscriber: ConnectOptions,
    trusted_roles: Vec<String>,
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
    /// The limit on workers if the subscriber ran out of connections at startup, else `usize::MAX`.
    workers_max: usize,
}

struct RunningWorker {
    orders: mpsc::UnboundedSender<PoolMessage>,
    process_id: i32,
    task: JoinHandle<()>,
}

pub(crate) struct WorkerPool {
    template: WorkerTemplate,
    members: Vec<RunningWorker>,
    /// The origin names, indexed by worker ID. An entry remains after its worker has left.
    origins: Vec<Arc<str>>,
    joining: Option<JoinHandle<Result<WriterSession, Failure>>>,
    /// Whether to open one more session, as soon as all leaving workers have ended.
    wants_worker: bool,
    leaving: Vec<JoinHandle<()>>,
    /// Why the last attempt to add a worker failed. `None` after a successful attempt.
    last_refusal: Option<StopKind>,
    events: mpsc::UnboundedSender<Event>,
    loss: SessionErrorSlot,
    locks: LockMonitor,
}

impl WorkerPool {
    /// Opens `workers` sessions, or fewer if origins or connections run out, and then starts their
    /// workers. On an error, no session stays open.
    pub(crate) async fn open(
        lane: PoolConfig<'_>,
        workers: usize,
        (events, loss): (mpsc::UnboundedSender<Event>, SessionErrorSlot),
    ) -> Result<Self, Failure> {
        let subscriber = &lane.config.subscriber;
        let name = |purpose| application_name(&lane.config.stream, lane.number, purpose);
        let answer_limit = subscriber.answer_limit();
        let mut pool = Self {
            template: WorkerTemplate {
                stream: lane.config.stream.clone(),
                lane: lane.number,
                subscriber: subscriber.worker(),
                trusted_roles: lane.config.replication.trusted_roles.clone(),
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
                workers_max: usize::MAX,
            },
            members: Vec::new(),
            origins: Vec::new(),
            joining: None,
            wants_worker: false,
            leaving: Vec::new(),
            last_refusal: None,
            locks: LockMonitor::new(
                subscriber.side(),
                name("locks"),
                answer_limit,
                events.clone(),
            ),
            events,
            loss,
        };
        let mut sessions = Vec::new();
        for number in 0..workers {
            match pool.template.clone().open(number).await {
                Ok(session) => sessions.push(session),
                Err(failure) if number > 0 && failure.is_for_want_of_origins() => {
                    pool.log_refusal(failure);
                    break;
                }
                Err(failure) if number > 0 && failure.is_for_want_of_resources() => {
                    pool.template.workers_max = number.saturating_sub(OTHER_SESSIONS).max(1);
                    sessions.truncate(pool.template.workers_max);
                    pool.log_refusal(failure);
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
        let template = &self.template;
        let id = WorkerId(self.members.len());
        let (orders, inbox) = mpsc::unbounded_channel();
        let config = WorkerConfig {
            id,
            stream: template.stream.clone(),
            ledger: template.bundle.ledger.clone(),
            lane_id: template.bundle.leader_id,
            role: WorkerRole::Lane,
            on_missing: template.on_missing,
            truncate_cascade: template.truncate_cascade,
            answer_limit: template.answer_limit,
            metrics: template.metrics.clone(),
            conflicts: template.conflicts.clone(),
            loss: self.loss.clone(),
            peers: Arc::clone(&template.peers),
        };
        let process_id = session.process_id;
        self.origins.truncate(id.0);
        self.origins.extend(session.origin().map(Arc::from));
        let worker = WorkerDriver::new(config, session, inbox, self.events.clone());
        self.members.push(RunningWorker {
            orders,
            process_id,
            task: tokio::spawn(worker.run()),
        });
        id
    }

    /// Requests one more worker. [`Self::await_new_worker`] opens its session.
    pub(crate) fn connect(&mut self) {
        self.wants_worker = true;
    }

    /// Removes the last worker, which must be idle. It drops its origin unless `keeps_origins`.
    pub(crate) fn disconnect(&mut self, worker: WorkerId) {
        let number = self.members.len().checked_sub(1);
        if number == Some(worker.0)
            && let Some(member) = self.members.pop()
        {
            if !self.template.keeps_origins {
                let _ = member.orders.send(PoolMessage::Leave);
            }
            self.leaving.push(member.task);
            tracing::info!(
                event = "worker_released",
                lane = self.template.lane,
                workers = self.members.len(),
                "released a worker that the load does not need"
            );
        }
    }

    /// Logs that a worker could not be added; the pool continues. It does not warn for the same
    /// reason twice in a row, nor for an unreachable subscriber, which the running workers report.
    pub(crate) fn log_refusal(&mut self, failure: Failure) {
        let lane = self.template.lane;
        let Stop {
            kind,
            message,
            hint,
            ..
        } = failure.into_stop();
        let is_unreachable = kind == StopKind::ServerUnreachable;
        if self.last_refusal.replace(kind) == Some(kind) || is_unreachable {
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
        Arc::clone(&self.template.peers)
    }

    pub(crate) fn is_distant(&self) -> bool {
        self.template.peers.is_distant()
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Waits until the requested worker has started. Never returns if none was requested.
    pub(crate) async fn await_new_worker(&mut self) -> Result<WorkerId, Failure> {
        while let Some(task) = self.leaving.last_mut() {
            let _ = task.await;
            self.leaving.pop();
        }
        if std::mem::take(&mut self.wants_worker) {
            let session = self.template.clone().open(self.members.len());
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
                self.last_refusal = None;
                tracing::info!(
                    event = "worker_added",
                    lane = self.template.lane,
                    workers = self.members.len(),
                    "added a worker"
                );
                Ok(worker)
            }
            Err(error) => {
                let message = format!("the task that opens a worker's session failed: {error}");
                Err(Failure::definite(StopKind::Internal, message))
            }
        }
    }

    pub(crate) fn order(&self, worker: WorkerId, order: Order) {
        if let (Some(ledger), Order::Run { unit, .. }) = (&self.template.bundle.ledger, &order) {
            ledger.begin_unit(unit.transactions.iter().map(|one| one.first_offset));
        }
        // A worker that is gone has reported its session lost, or the epoch is ending.
        if let Some(member) = self.members.get(worker.0) {
            let _ = member.orders.send(PoolMessage::Order(order));
        }
    }

    pub(crate) fn origin(&self, worker: WorkerId) -> Option<Arc<str>> {
        self.origins.get(worker.0).map(Arc::clone)
    }

    /// Starts a query for the workers that wait for other workers' locks. The answer is an event.
    pub(crate) fn query_lock_waits(&mut self) {
        let processes = self.members.iter().map(|member| member.process_id);
        self.locks.ask(processes.collect());
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.members.iter().any(|member| member.task.is_finished())
    }

    /// Stops accepting orders, and waits at most `limit` for the workers to finish the orders they
    /// have. Returns false if a worker had to be aborted.
    pub(crate) async fn finish(&mut self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        self.stop_joining().await;
        self.locks.end().await;
        let mut is_complete = true;
        let mut tasks = std::mem::take(&mut self.leaving);
        for member in self.members.drain(..) {
            drop(member.orders);
            tasks.push(member.task);
        }
        for mut task in tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                is_complete = false;
                task.abort();
                let _ = task.await;
            }
        }
        is_complete
    }

    pub(crate) async fn abort(&mut self) {
        self.stop_joining().await;
        self.locks.end().await;
        let running = self.members.drain(..).map(|member| member.task);
        let tasks: Vec<_> = running.chain(self.leaving.drain(..)).collect();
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

    async fn open(self, number: usize) -> Result<WriterSession, Failure> {
        if number >= self.workers_max {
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
            trusted_roles: self.trusted_roles.clone(),
            statement_timeout_ms: self.statement_timeout_ms,
            lock_timeout_ms: self.lock_timeout_ms,
        };
        let origin = self.origin(number);
        let opening = WriterSession::open(&config, &self.ownership, origin.as_deref());
        in_time(self.open_limit, opening).await
    }
}

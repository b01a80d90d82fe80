//! Decides how many workers have a session, and how many of them get units.
//!
//! `schedule::trial` measures at each commit how many workers are worthwhile. While a large unit
//! runs, nothing commits and nothing is measured; a second worker then takes the later units. The
//! measured number is only an upper bound: no session is added while the last worker is idle, as
//! happens if transactions depend on each other.
//!
//! A worker costs the subscriber a session and a replication origin, and all streams share the
//! server's few origins. So after a period without a backlog, only as many stay as their summed
//! busy time needs. The last one leaves first. A worker stays until all its commits are flushed,
//! because the flush is read through its origin. A fixed number of workers never shrinks.

use walbraid_schemas::lsn::Lsn;

use super::Config;
use crate::protocol::action::Action;
use crate::schedule::pace::{Pace, PoolState, Workers};
use crate::schedule::scheduler::{Scheduler, WorkerId};
use crate::schedule::trial::{TrialCommit, WorkerTrial};
use crate::schedule::unit_work::UnitWork;

/// How long no further session is requested after one was refused.
const CONNECT_AGAIN_MS: u64 = 10_000;
/// The workers that stay are busy for at most this share of the time, which leaves room for peaks.
const BUSY_SHARE_MAX: f64 = 0.5;

/// A backlog must last this many times as long as a new session needs to plan for many tables.
const PLANNING_FACTOR: f64 = 4.0;
/// A backlog must last this long if a trial is likely to slow it down: each commit of several
/// workers waits for round trips, and groups that compare commit times are not split.
const LONG_BACKLOG_US: f64 = 5_000_000.0;

/// The transactions that a lane has read and not yet committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingWork {
    pub(super) transactions: usize,
    /// Fetching is paused for lack of memory, so more transactions wait in Kafka.
    pub(super) fills_buffer: bool,
    /// Transactions could run, but no worker has room for them.
    pub(super) saturates_workers: bool,
}

#[derive(Debug)]
pub(super) struct WorkerPoolSize {
    workers: Workers,
    spare_ms: u64,
    pub(super) pace: Pace,
    trial: WorkerTrial,
    /// Round trips to the subscriber are long.
    pub(super) is_distant: bool,
    /// A session was requested, and has been neither opened nor refused.
    is_connecting: bool,
    /// The earliest time for the next request of a session.
    connect_at_ms: u64,
    demand: Option<DemandSample>,
    /// How many workers the last period needed. The others leave as soon as they may.
    needed: Option<usize>,
}

/// The use of the workers during one period of `spare_ms`.
#[derive(Debug)]
struct DemandSample {
    since_ms: u64,
    busy_us: u64,
    /// The most workers that were needed whatever their busy time.
    least: usize,
}

impl WorkerPoolSize {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            workers: config.workers,
            spare_ms: config.spare_ms,
            pace: Pace::default(),
            trial: WorkerTrial::new(config.workers.most()),
            is_distant: false,
            is_connecting: false,
            connect_at_ms: 0,
            demand: None,
            needed: None,
        }
    }

    /// Sets how many workers get units, and asks the caller to open or close sessions to match.
    pub(super) fn resize(
        &mut self,
        now_ms: u64,
        scheduler: &mut Scheduler,
        is_large_in_way: bool,
        durable: Lsn,
        actions: &mut Vec<Action>,
    ) {
        let mut least = 1;
        let mut may_add = true;
        if self.is_auto() {
            may_add = scheduler.busy() >= scheduler.joined();
            least += usize::from(is_large_in_way);
            self.sample_demand(now_ms, scheduler, least);
            if let Some(needed) = self.needed {
                while scheduler.joined() > needed.max(least).max(self.trial.workers())
                    && let Some(worker) = scheduler.dismiss(durable)
                {
                    actions.push(Action::Disconnect { worker });
                }
            }
        }
        let wanted = self.trial.workers().max(self.workers.initial());
        let lacking = scheduler.set_effective(wanted.max(least));
        if lacking > 0 && may_add && !self.is_connecting && now_ms >= self.connect_at_ms {
            self.is_connecting = true;
            actions.push(Action::Connect);
        }
    }

    /// Starts a period if none runs. At its end, lowers the number of workers to what it needed.
    fn sample_demand(&mut self, now_ms: u64, scheduler: &Scheduler, least: usize) {
        if self.is_connecting || scheduler.joined() == 1 {
            self.forget_demand();
            return;
        }
        let next = || DemandSample {
            since_ms: now_ms,
            busy_us: 0,
            least,
        };
        let demand = self.demand.get_or_insert_with(next);
        demand.least = demand.least.max(least);
        let elapsed_ms = now_ms.saturating_sub(demand.since_ms);
        if elapsed_ms >= self.spare_ms {
            let capacity_us = BUSY_SHARE_MAX * 1_000.0 * elapsed_ms.max(1) as f64;
            let busy = (demand.busy_us as f64 / capacity_us).ceil() as usize;
            let needed = busy.max(demand.least);
            *demand = next();
            self.needed = Some(needed);
            self.trial.limit_workers(needed);
        }
    }

    fn forget_demand(&mut self) {
        self.demand = None;
        self.needed = None;
    }

    /// Updates the wanted number of workers after a commit. `workers` is how many get units, if
    /// that was the same when the unit was formed.
    pub(super) fn measure_commit(
        &mut self,
        now_ms: u64,
        work: UnitWork,
        workers: Option<usize>,
        waiting: WaitingWork,
    ) {
        self.pace.record_commit(work);
        if !self.is_auto() {
            return;
        }
        let has_backlog = self.has_backlog(waiting);
        let commit = TrialCommit {
            work,
            workers: workers.filter(|_| !self.is_connecting),
            has_backlog,
            is_saturated: waiting.saturates_workers,
            delay_us: match self.is_distant || work.is_guarded_group {
                true => LONG_BACKLOG_US,
                false => PLANNING_FACTOR * work.tables_us(),
            },
        };
        self.trial.record_commit(now_ms, commit);
        if has_backlog && self.trial.workers() > 1 {
            self.forget_demand();
        } else if let Some(demand) = &mut self.demand {
            demand.busy_us += work.busy_us;
        }
    }

    fn has_backlog(&self, waiting: WaitingWork) -> bool {
        waiting.fills_buffer || self.pace.is_backlog(waiting.transactions)
    }

    /// Describes the pool for the next unit. `workers` is how many currently get units.
    pub(super) fn describe(&self, now_ms: u64, workers: usize, waiting: WaitingWork) -> PoolState {
        let is_auto = self.is_auto();
        PoolState {
            workers,
            may_grow: is_auto && now_ms >= self.connect_at_ms && self.trial.may_grow(now_ms),
            is_on_trial: is_auto && self.trial.is_running(now_ms, self.has_backlog(waiting)),
        }
    }

    pub(super) fn is_auto(&self) -> bool {
        matches!(self.workers, Workers::Auto { .. })
    }

    /// Notes that the requested session is open.
    pub(super) fn add_worker(&mut self, worker: WorkerId, scheduler: &mut Scheduler) {
        self.is_connecting = false;
        if let Some(worker) = scheduler.worker(worker) {
            worker.joined = true;
        }
    }

    /// Notes that the subscriber has refused a session.
    pub(super) fn pause_growth(&mut self, now_ms: u64) {
        self.is_connecting = false;
        self.connect_at_ms = now_ms.saturating_add(CONNECT_AGAIN_MS);
    }

    /// Forgets the sessions, which a takeover reopens. The measurements stay.
    pub(super) fn clear(&mut self) {
        self.is_connecting = false;
        self.forget_demand();
    }

    /// When the current period ends, after which the workers that it did not need are released.
    pub(super) fn until_ms(&self) -> Option<u64> {
        let demand = self.demand.as_ref()?;
        Some(demand.since_ms.saturating_add(self.spare_ms))
    }
}

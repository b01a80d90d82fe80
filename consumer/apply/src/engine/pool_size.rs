//! Decides how many workers have a session, and how many of them get units.
//!
//! `schedule::pace` measures at each commit how many workers are worthwhile. While a large unit
//! runs, nothing commits and nothing is measured; a second worker then takes the later units. The
//! measured number is only an upper bound: no session is added while the last worker is idle, as
//! happens if transactions depend on each other.
//!
//! A worker costs the subscriber a session and a replication origin, and all streams share the
//! server's few origins. So idle workers leave after a while, the last one first. A worker stays
//! until all its commits are flushed, because the flush is read through its origin. A fixed number
//! of workers never shrinks.

use walbraid_schemas::lsn::Lsn;

use super::Config;
use super::coordinator::CommittedUnit;
use super::entry::UnitEntry;
use crate::change::batch::Sharing;
use crate::dependency::analyzer::Dependence;
use crate::protocol::action::Action;
use crate::schedule::cpu_cost::CpuEstimator;
use crate::schedule::cross_lane::CrossLane;
use crate::schedule::pace::{Pace, Workers};
use crate::schedule::scheduler::{Scheduler, WorkerId};
use crate::schedule::trial::{ScalingProbe, UnitWork};
use crate::transaction::unit::UnitId;
use crate::transaction::window::Window;

/// How long no further session is requested after one was refused.
const CONNECT_AGAIN_MS: u64 = 10_000;

#[derive(Debug)]
pub(super) struct WorkerPoolSize {
    workers: Workers,
    spare_ms: u64,
    pub(super) pace: Pace,
    probe: ScalingProbe,
    cpu: CpuEstimator,
    /// The last unit that was formed for a single worker.
    last_serial: Option<UnitId>,
    /// A session was requested, and has been neither opened nor refused.
    is_connecting: bool,
    /// The earliest time for the next request of a session.
    connect_at_ms: u64,
    demand: Option<DemandSample>,
}

/// The largest number of workers that were needed during one period of `spare_ms`.
#[derive(Debug)]
struct DemandSample {
    until_ms: u64,
    needed: usize,
}

impl WorkerPoolSize {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            workers: config.workers,
            spare_ms: config.spare_ms,
            pace: Pace::new(config.workers),
            probe: ScalingProbe::default(),
            cpu: CpuEstimator::default(),
            last_serial: None,
            is_connecting: false,
            connect_at_ms: 0,
            demand: None,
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
            if let Some(needed) = self.sample_demand(now_ms, scheduler, least) {
                self.pace.at_most(needed);
                while scheduler.joined() > needed
                    && let Some(worker) = scheduler.dismiss(durable)
                {
                    actions.push(Action::Disconnect { worker });
                }
            }
        }
        let lacking = scheduler.set_effective(self.pace.workers().max(least));
        if lacking > 0 && may_add && !self.is_connecting && now_ms >= self.connect_at_ms {
            self.is_connecting = true;
            actions.push(Action::Connect);
        }
    }

    /// Samples how many workers are needed. At the end of a period, returns its maximum.
    fn sample_demand(&mut self, now_ms: u64, scheduler: &Scheduler, least: usize) -> Option<usize> {
        if self.is_connecting || scheduler.joined() == 1 {
            self.demand = None;
            return None;
        }
        let next = DemandSample {
            until_ms: now_ms.saturating_add(self.spare_ms),
            needed: scheduler.busy().max(least),
        };
        let Some(demand) = &mut self.demand else {
            self.demand = Some(next);
            return None;
        };
        demand.needed = demand.needed.max(next.needed);
        (demand.until_ms <= now_ms).then(|| std::mem::replace(demand, next).needed)
    }

    /// Updates the wanted number of workers after a commit. A unit that was formed for a single
    /// worker runs alone even if others have joined since, so it is measured as serial work.
    pub(super) fn measure_commit(
        &mut self,
        now_ms: u64,
        committed: &CommittedUnit,
        window: &Window,
        lanes: &CrossLane,
    ) {
        let unit = &*committed.unit;
        let changes = committed.changes;
        let extra_us = if self.probe.is_backlog_long() {
            0.0
        } else {
            let is_small = Sharing::of(unit, false) != Sharing::All;
            self.cpu.estimate_extra_us(unit, changes, is_small)
        };
        let work = UnitWork {
            transactions: unit.transactions.len(),
            changes,
            busy_us: committed.busy_us,
            extra_us,
        };
        let is_behind = !window.is_empty();
        if Some(unit.id) <= self.last_serial || self.pace.workers() == 1 {
            let planning_us = self.cpu.estimate_planning_us();
            self.probe.track_backlog(work, is_behind, planning_us);
            self.probe.record_serial(now_ms, work);
            if unit.group_skew_ms().is_some() {
                let can_fold = Sharing::of(unit, false).folds(unit);
                self.probe.record_guarded_group(now_ms, work, can_fold);
            }
        } else {
            let has_backlog = is_behind && lanes.held_from().is_none();
            self.probe.record_parallel(now_ms, work, has_backlog);
        }
        self.pace
            .worked(work.transactions, changes, work.busy_us, is_behind);
        if !work.is_slow() {
            self.pace.keep_unit_size(self.cpu.extra_tables);
        }
        if self.is_auto() && !self.probe.may_run_parallel(now_ms) {
            self.pace.at_most(1);
        }
    }

    /// Notes a new unit for the measurements. `workers` is how many workers currently get units.
    pub(super) fn count_unit(&mut self, entry: &UnitEntry, workers: usize) {
        if workers == 1 {
            self.last_serial = Some(entry.unit.id);
        } else {
            self.pace
                .record_formed_unit(entry.dependence == Dependence::NoConflict);
        }
    }

    /// The most transactions in a unit for a single worker.
    pub(super) fn serial_unit_limit(&self, now_ms: u64) -> usize {
        let may_grow = matches!(self.workers, Workers::Auto { most: 2.. })
            && now_ms >= self.connect_at_ms
            && !self.probe.is_paused(now_ms);
        self.pace.serial_unit_limit(may_grow)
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
        self.demand = None;
    }

    /// When the current period ends, after which the workers that it did not need are released.
    pub(super) fn until_ms(&self) -> Option<u64> {
        self.demand.as_ref().map(|demand| demand.until_ms)
    }
}

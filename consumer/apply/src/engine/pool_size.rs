//! How many workers there are: who joins, and who leaves.
//!
//! As many work as pay ([`crate::schedule::pace`]), which is measured at commits. While a large
//! transaction runs nothing commits, so nothing is measured: then two work, if others stand behind
//! it. How many pay is no more than an upper bound: where transactions depend on each other some of
//! those that are there have nothing to do, and no other is asked for.
//!
//! A worker costs the subscriber a session and a replication origin, of which a server lets few be
//! in use, for all streams together. So one that had nothing to do for a while leaves, the last
//! one first, and joins again when it pays. Not before all that it committed is flushed: the
//! subscriber is asked for that by the origin. A fixed number of workers is kept.

use super::Engine;
use crate::change::batch::Sharing;
use crate::protocol::action::Action;
use crate::schedule::cpu_cost::CpuEstimator;
use crate::schedule::pace::Workers;
use crate::schedule::trial::UnitWork;
use crate::transaction::unit::Unit;

/// How long no further session is asked for after one was refused.
const CONNECT_AGAIN_MS: u64 = 10_000;

/// What is known of those who come and go.
#[derive(Debug, Default)]
pub(super) struct WorkerPoolSize {
    /// A session was asked for and is not there yet.
    connecting: bool,
    /// When one may be asked for again.
    connect_at_ms: u64,
    look: Option<DemandSample>,
    cpu: CpuEstimator,
}

/// How many workers are needed, looked at for a while.
#[derive(Debug)]
struct DemandSample {
    until_ms: u64,
    needed: usize,
}

impl WorkerPoolSize {
    /// The session that was asked for is there.
    pub(super) fn joined(&mut self) {
        self.connecting = false;
    }

    /// It could not be had.
    pub(super) fn refused(&mut self, now_ms: u64) {
        self.connecting = false;
        self.connect_at_ms = now_ms.saturating_add(CONNECT_AGAIN_MS);
    }

    /// False for a while after a session was refused.
    pub(super) fn may_connect(&self, now_ms: u64) -> bool {
        now_ms >= self.connect_at_ms
    }

    /// All sessions are opened anew.
    pub(super) fn clear(&mut self) {
        self.connecting = false;
        self.look = None;
    }

    /// When it is known who is not needed, if anybody may leave.
    pub(super) fn until_ms(&self) -> Option<u64> {
        self.look.as_ref().map(|look| look.until_ms)
    }

    /// How many were needed lately, each time that was looked at for long enough.
    fn needed(&mut self, now_ms: u64, spare_ms: u64, needed: usize) -> Option<usize> {
        let from_now = DemandSample {
            until_ms: now_ms.saturating_add(spare_ms),
            needed,
        };
        let Some(look) = &mut self.look else {
            self.look = Some(from_now);
            return None;
        };
        look.needed = look.needed.max(needed);
        let is_over = look.until_ms <= now_ms;
        is_over.then(|| std::mem::replace(look, from_now).needed)
    }
}

impl Engine {
    /// Updates the wanted number of workers after a commit. Units that were formed for a single
    /// worker run alone even after others have joined, so they do not count against those.
    pub(super) fn measure(&mut self, now_ms: u64, unit: &Unit, changes: usize, busy_us: u64) {
        let extra_us = if self.trial.is_backlog_long() {
            0.0
        } else {
            let is_small = Sharing::of(unit, false) != Sharing::All;
            self.crew.cpu.estimate_extra_us(unit, changes, is_small)
        };
        let work = UnitWork {
            transactions: unit.transactions.len(),
            changes,
            busy_us,
            extra_us,
        };
        let behind = !self.window.is_empty();
        if Some(unit.id) <= self.filling.last_serial || self.pace.workers() == 1 {
            let planning_us = self.crew.cpu.estimate_planning_us();
            self.trial.track_backlog(work, behind, planning_us);
            self.trial.serial(now_ms, work);
            if unit.group_skew_ms().is_some() {
                let can_fold = Sharing::of(unit, false).folds(unit);
                self.trial.guarded_group(now_ms, work, can_fold);
            }
        } else {
            let has_backlog = behind && self.pending.lanes.held_from().is_none();
            self.trial.parallel(now_ms, work, has_backlog);
        }
        self.pace
            .worked(work.transactions, work.changes, work.busy_us, behind);
        if !work.is_slow() {
            self.pace.keep_unit_size(self.crew.cpu.extra_tables);
        }
        if matches!(self.config.workers, Workers::Auto { .. }) && !self.trial.is_open(now_ms) {
            self.pace.at_most(1);
        }
    }

    /// Lets as many workers work as pay, asks for those that are not there, and lets those go that
    /// are not needed.
    pub(super) fn set_workers(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        let mut least = 1;
        let mut all_work = true;
        if let Workers::Auto { .. } = self.config.workers {
            all_work = self.pending.scheduler.busy() >= self.pending.scheduler.joined();
            least += usize::from(self.pending.runs_large_before_others(&self.window));
            self.dismiss(now_ms, least, actions);
        }
        let wanted = self.pace.workers().max(least);
        let lacking = self.pending.scheduler.set_effective(wanted);
        if lacking > 0 && all_work && !self.crew.connecting && self.crew.may_connect(now_ms) {
            self.crew.connecting = true;
            actions.push(Action::Connect);
        }
    }

    fn dismiss(&mut self, now_ms: u64, least: usize, actions: &mut Vec<Action>) {
        let scheduler = &mut self.pending.scheduler;
        if self.crew.connecting || scheduler.joined() == 1 {
            self.crew.look = None;
            return;
        }
        let needed = scheduler.busy().max(least);
        let spare_ms = self.config.spare_ms;
        let Some(needed) = self.crew.needed(now_ms, spare_ms, needed) else {
            return;
        };
        self.pace.at_most(needed);
        while scheduler.joined() > needed
            && let Some(worker) = scheduler.dismiss(self.frontier.durable())
        {
            actions.push(Action::Disconnect { worker });
        }
    }
}

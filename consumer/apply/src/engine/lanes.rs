//! The engine's part in dependency order, where other engines apply the other lanes.
//!
//! `schedule::cross_lane` decides what may run. This file holds the interface for the shell, and
//! makes sure that no unit keeps its locks while it waits for another lane:
//!
//! 1. The head fails or misses a row before it is settled. It waits for all lanes, and the units
//!    behind it roll back. A group is split first, since a peer may wait for its first half.
//! 2. A later part of a running large transaction has an unmet wait. The transaction rolls back,
//!    is read again, and then waits for all lanes before it starts.
//! 3. A worker waits for a lock outside its own engine. The holder may be another engine's unit
//!    whose head waits for one of ours, a cycle that the server cannot see. Our later units roll
//!    back.

use std::collections::BTreeMap;
use std::sync::Arc;

use walbraid_schemas::lanes::LaneInfo;
use walbraid_schemas::lsn::Lsn;

use super::pending::PendingUnits;
use super::{Engine, EnginePhase};
use crate::dependency::footprint;
use crate::protocol::action::{Action, TakeOver};
use crate::schedule::cross_lane::{LaneWait, WaitCount, WaitReason, Watermark};
use crate::schedule::scheduler::WorkerId;
use crate::transaction::buffer::Buffered;
use crate::transaction::record::Record;
use crate::transaction::unit::Unit;

/// In `Event::Blocked`: a lock holder that is not one of the engine's workers.
pub const OTHER_SESSION: WorkerId = WorkerId(usize::MAX);

/// How urgently an engine needs its peers' progress, in rising order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Activity {
    /// It has committed everything that it has read.
    #[default]
    Idle,
    /// It applies transactions.
    Applying,
    /// It applies its last transactions before one that waits for a peer.
    NearWait,
    /// It can apply nothing until a peer advances.
    Waiting,
}

impl Engine {
    /// Makes this engine apply only `own`, and wait for the stream's other lanes where necessary.
    /// Call it before the first record.
    pub fn share_lanes(&mut self, own: &[u32]) {
        self.pending.lanes.join(own);
    }

    /// Passes [`super::InputRecord::lane_info`] just before the record, for [`Engine::step`].
    pub fn announce(&mut self, record: &Record, info: LaneInfo) {
        if self.log_end.is_none() {
            self.pending.lanes.announce(record, info);
        }
    }

    /// Has the effect of [`super::Input::Watermarks`].
    pub fn learn(&mut self, watermarks: &[Watermark]) {
        self.pending.lanes.learn(watermarks);
    }

    /// Has the effect of [`super::Input::Withheld`].
    pub fn withhold(&mut self, commit_lsn: Lsn) {
        self.pending.lanes.withheld = commit_lsn;
    }

    /// The progress of each of this engine's lanes. Requires [`Engine::share_lanes`].
    pub fn watermark(&self) -> Watermark {
        let (applied, read) = (self.frontier.applied(), self.buffer.quiet_until());
        // After a stop, records before the withheld link may have been dropped.
        let read = match self.log_end {
            None if self.phase == EnginePhase::Applying => read.max(self.pending.lanes.withheld),
            _ => read,
        };
        self.pending.lanes.watermark(applied, read)
    }

    /// Whether every link that the engine has received is committed, and each peer among the first
    /// `lanes` has reached `lsn` on `timeline`. Until then, the engine counts as waiting for them.
    pub fn settle(&mut self, lanes: u32, lsn: Lsn, timeline: u32) -> bool {
        let is_drained = self.phase == EnginePhase::Applying
            && self.log_end.is_none()
            && self.window.is_empty()
            && self.pending.units.is_empty()
            && !self.buffer.awaits();
        let peers = &mut self.pending.lanes;
        // The withheld link can be the first record, and peers trust progress only on its timeline.
        peers.timeline = peers.timeline.max(timeline);
        peers.is_awaited = !peers.have_reached(lanes, lsn, timeline);
        is_drained && !peers.is_awaited
    }

    /// How urgently this engine needs its peers' progress.
    pub fn activity(&self) -> Activity {
        let lanes = &self.pending.lanes;
        match self.window.get(0) {
            _ if lanes.is_empty() && lanes.is_awaited => Activity::Waiting,
            _ if lanes.is_empty() => Activity::Idle,
            _ if !lanes.has_work() => Activity::Waiting,
            Some(next) if lanes.holds(next.commit_lsn) => Activity::NearWait,
            _ => Activity::Applying,
        }
    }

    /// What the oldest unapplied transaction waits for in another lane.
    pub fn lane_wait(&self) -> Option<&LaneWait> {
        self.pending.lanes.waits.current.as_ref()
    }

    /// The dependencies on other lanes since the engine was created.
    pub fn lane_waits(&self) -> &BTreeMap<WaitReason, WaitCount> {
        &self.pending.lanes.waits.totals
    }

    /// The transactions read so far, by lane and by the table whose row selected that lane.
    pub fn routed(&self) -> &BTreeMap<(u32, Arc<str>), u64> {
        &self.pending.lanes.waits.routed
    }

    /// Checks what came out of the buffer before it can reach a worker (case 2).
    pub(super) fn check_lanes(&mut self, step: &Buffered, actions: &mut Vec<Action>) {
        let PendingUnits { lanes, units, .. } = &mut self.pending;
        match step {
            Buffered::Transaction(transaction) => {
                for piece in &transaction.pieces {
                    lanes.inspect(piece);
                }
            }
            Buffered::Extension(extension) => {
                lanes.inspect(&extension.piece);
                let open = units.back().filter(|entry| entry.is_open());
                let is_running = open.is_some_and(|entry| entry.attempt.is_some());
                if is_running && lanes.defer_newest_if_held() {
                    self.take_over(TakeOver::ReadAgain, actions);
                }
            }
            _ => {}
        }
    }

    /// Handles a head that was undone after an attempt that was not settled (case 1).
    pub(super) fn defer_head(&mut self, actions: &mut Vec<Action>) {
        let Some((head, _)) = self.pending.head() else {
            return;
        };
        let is_settled = self.pending.is_settled(head);
        match &head.transactions[..] {
            [transaction] => {
                let plan = footprint::plans(transaction).next();
                let table = plan.and_then(|plan| plan.name(plan.table())).cloned();
                self.pending.lanes.defer_oldest(table);
                if !is_settled {
                    self.clear_the_way(actions);
                }
            }
            _ if is_settled => {}
            _ => self.pending.split_head(),
        }
    }

    /// Handles the subscriber's report of lock waits (case 3).
    pub(super) fn blocked_outside(
        &mut self,
        waits: &[(WorkerId, WorkerId)],
        actions: &mut Vec<Action>,
    ) {
        let head = self.pending.units.front().and_then(|head| head.attempt);
        let is_blocked = head.is_some_and(|head| waits.contains(&(head.worker, OTHER_SESSION)));
        if is_blocked && self.pending.lanes.has_peers() {
            self.clear_the_way(actions);
        }
    }
}

impl PendingUnits {
    /// Whether the other lanes have applied everything before the unit's last transaction.
    pub(super) fn is_settled(&self, unit: &Unit) -> bool {
        let last = unit.transactions.last();
        last.is_none_or(|last| self.lanes.is_settled(last.commit_lsn))
    }

    /// Whether the unit waits for another lane.
    pub(super) fn is_held(&self, unit: &Unit) -> bool {
        let last = unit.transactions.last();
        last.is_some_and(|last| self.lanes.holds(last.commit_lsn))
    }
}

//! The engine's part in dependency order, where other engines apply the other lanes.
//!
//! `schedule::cross_lane` decides what may run. This file holds the interface for the caller, and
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

use super::Engine;
use crate::dependency::footprint;
use crate::protocol::action::{Action, TakeOver};
use crate::schedule::cross_lane::{CrossLane, LaneWait, WaitCount, WaitReason, Watermark};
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
    /// The engine has committed everything that it has read.
    #[default]
    Idle,
    /// The engine is applying transactions.
    Applying,
    /// The engine is applying its last transactions before one that waits for a peer.
    NearWait,
    /// The engine can apply nothing until a peer advances.
    Waiting,
}

impl Engine {
    /// Makes this engine apply only `own`, and wait for the stream's other lanes where necessary.
    /// Call it before the first record.
    pub fn share_lanes(&mut self, own: &[u32]) {
        self.lanes.set_own_lanes(own);
    }

    /// Passes [`super::InputRecord::lane_info`] just before the record, for [`Engine::step`].
    pub fn announce(&mut self, record: &Record, info: LaneInfo) {
        if self.intake.log_end.is_none() {
            self.lanes.announce(record, info);
        }
    }

    /// Has the effect of [`super::Input::Watermarks`].
    pub fn learn(&mut self, watermarks: &[Watermark]) {
        self.lanes.merge_watermarks(watermarks);
    }

    /// Has the effect of [`super::Input::Withheld`].
    pub fn withhold(&mut self, commit_lsn: Lsn) {
        self.lanes.withheld_lsn = commit_lsn;
    }

    /// The progress of each of this engine's lanes. Requires [`Engine::share_lanes`].
    pub fn watermark(&self) -> Watermark {
        let read = self.buffer.quiet_until();
        // After a stop, records before the withheld link may have been dropped.
        let read = match self.intake.log_end {
            None if self.is_applying() => read.max(self.lanes.withheld_lsn),
            _ => read,
        };
        self.lanes.watermark(self.frontier.applied(), read)
    }

    /// Whether every link that the engine has received is committed, and each peer among the first
    /// `lanes` has reached `lsn` on `timeline`. Until then, the engine counts as waiting for them.
    pub fn settle(&mut self, lanes: u32, lsn: Lsn, timeline: u32) -> bool {
        let is_drained = self.is_applying()
            && self.intake.log_end.is_none()
            && self.window.is_empty()
            && self.coordinator.is_empty()
            && !self.buffer.awaits();
        let peers = &mut self.lanes;
        // The withheld link can be the first record, and peers trust progress only on its timeline.
        peers.timeline = peers.timeline.max(timeline);
        peers.is_caller_waiting = !peers.have_reached(lanes, lsn, timeline);
        is_drained && !peers.is_caller_waiting
    }

    /// How urgently this engine needs its peers' progress.
    pub fn activity(&self) -> Activity {
        let lanes = &self.lanes;
        match self.window.get(0) {
            _ if lanes.is_empty() && lanes.is_caller_waiting => Activity::Waiting,
            _ if lanes.is_empty() => Activity::Idle,
            _ if !lanes.has_work() => Activity::Waiting,
            Some(next) if lanes.is_held(next.commit_lsn) => Activity::NearWait,
            _ => Activity::Applying,
        }
    }

    /// What the oldest unapplied transaction waits for in another lane.
    pub fn lane_wait(&self) -> Option<&LaneWait> {
        self.lanes.waits.current.as_ref()
    }

    /// The dependencies on other lanes since the engine was created.
    pub fn lane_waits(&self) -> &BTreeMap<WaitReason, WaitCount> {
        &self.lanes.waits.totals
    }

    /// The transactions read so far, by lane and by the table whose row selected that lane.
    pub fn routed(&self) -> &BTreeMap<(u32, Arc<str>), u64> {
        &self.lanes.waits.routed
    }

    /// Checks the buffer's output before it can reach a worker (case 2).
    pub(super) fn check_lanes(&mut self, output: &Buffered, actions: &mut Vec<Action>) {
        match output {
            Buffered::Transaction(transaction) => {
                for piece in &transaction.pieces {
                    self.lanes.check_key_coverage(piece);
                }
            }
            Buffered::Extension(extension) => {
                self.lanes.check_key_coverage(&extension.piece);
                let open = self.coordinator.open_unit();
                if open.is_some_and(|open| open.is_sent()) && self.lanes.defer_newest_if_held() {
                    self.take_over(TakeOver::ReadAgain, actions);
                }
            }
            _ => {}
        }
    }

    /// Handles a head that was undone after an attempt that was not settled (case 1).
    pub(super) fn defer_head(&mut self, actions: &mut Vec<Action>) {
        let Some(head) = self.coordinator.head() else {
            return;
        };
        let is_settled = is_settled(&self.lanes, &head.unit);
        match &head.unit.transactions[..] {
            [transaction] => {
                let plan = footprint::plans(transaction).next();
                let table = plan.and_then(|plan| plan.name(plan.table())).cloned();
                self.lanes.defer_oldest(table);
                if !is_settled {
                    self.roll_back_later_units(actions);
                }
            }
            _ if is_settled => {}
            _ => self.split_head(),
        }
    }

    /// Whether the head waits for a lock that another engine may hold (case 3).
    pub(super) fn may_wait_for_peer_lock(&self, waits: &[(WorkerId, WorkerId)]) -> bool {
        let head = self.coordinator.head().and_then(|head| head.attempt);
        let is_blocked = head.is_some_and(|head| waits.contains(&(head.worker, OTHER_SESSION)));
        is_blocked && self.lanes.has_peers()
    }
}

/// Whether the other lanes have applied everything before the unit's last transaction.
pub(super) fn is_settled(lanes: &CrossLane, unit: &Unit) -> bool {
    let last = unit.transactions.last();
    last.is_none_or(|last| lanes.is_settled(last.commit_lsn))
}

/// Whether the unit depends on a transaction that another lane has yet to apply.
pub(super) fn waits_for_peer(lanes: &CrossLane, unit: &Unit) -> bool {
    let last = unit.transactions.last();
    last.is_some_and(|last| lanes.is_held(last.commit_lsn))
}

//! Coordinates an engine with its *peers*: the lanes of its stream that other engines apply.
//!
//! `schedule::cross_lane` decides what may run. This file holds the interface for the caller, and
//! makes sure that no unit keeps its locks while it waits for another lane:
//!
//! 1. The head fails or misses a row before all peers have caught up with it. It waits for them,
//!    and later units roll back. A head of several transactions is divided first, because a peer
//!    may wait for one of them.
//! 2. A later record of a running open unit must wait for a peer. The transaction rolls back, is
//!    read again, and then waits for all peers before it starts.
//! 3. The head waits for a lock outside its own engine. The holder may be another engine's unit,
//!    whose head waits for this engine: a cycle that the server cannot see. Later units roll back.

use std::collections::BTreeMap;
use std::sync::Arc;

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

/// How urgently an engine needs the progress of other engines' lanes, in rising order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// The engine has committed everything that it has read, or does not share the stream.
    #[default]
    Idle,
    /// The engine is applying transactions.
    Applying,
    /// The engine is applying its last transactions before one that waits for another lane.
    NearWait,
    /// The engine can apply nothing until another engine's lane advances.
    Waiting,
}

impl Engine {
    /// Makes this engine apply only `own`, and wait for the stream's other lanes where necessary.
    /// Call it before the first record.
    pub fn share_lanes(&mut self, own: &[u32]) {
        self.lanes.set_own_lanes(own);
    }

    /// Notes the dependencies of a record's transaction on other lanes.
    pub(super) fn announce_record(&mut self, record: &mut Record) {
        if let Some(info) = record.lane_info.take()
            && self.intake.log_end.is_none()
        {
            self.lanes.announce(record, info);
        }
    }

    /// The progress to report for all of this engine's lanes. Requires [`Engine::share_lanes`].
    pub fn watermark(&self) -> Watermark {
        let read = self.buffer.quiet_until();
        // After a stop, records may have been dropped, so `withheld_lsn` does not count as read.
        let read = match self.intake.log_end {
            None if self.is_applying() => read.max(self.lanes.withheld_lsn),
            _ => read,
        };
        self.lanes.watermark(self.frontier.applied(), read)
    }

    /// Whether every whole transaction received is committed, and each other engine's lane below
    /// `lanes` has reached `lsn` on `timeline`. Until they have, the engine counts as waiting.
    pub fn settle(&mut self, lanes: u32, lsn: Lsn, timeline: u32) -> bool {
        let is_drained = self.is_applying()
            && self.intake.log_end.is_none()
            && self.window.is_empty()
            && self.coordinator.is_empty()
            && !self.buffer.awaits();
        let peers = &mut self.lanes;
        // Other engines check the timeline in our watermark, which no record may have set yet.
        peers.timeline = peers.timeline.max(timeline);
        peers.is_caller_waiting = !peers.have_reached(lanes, lsn, timeline);
        is_drained && !peers.is_caller_waiting
    }

    /// How urgently this engine needs the progress of other engines' lanes.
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

    /// The counts of dependencies on other lanes, by reason, since the engine was created.
    pub fn lane_waits(&self) -> &BTreeMap<WaitReason, WaitCount> {
        &self.lanes.waits.totals
    }

    /// The number of transactions read, by lane and by the first table that each one changes.
    pub fn routed(&self) -> &BTreeMap<(u32, Arc<str>), u64> {
        &self.lanes.waits.routed
    }

    /// Checks whether new pieces must wait for other lanes. A running open unit is then read again.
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

    /// Makes the undone head wait for all other lanes, because it failed while they were behind it.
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
            _ => self.divide_head(),
        }
    }

    /// Whether the head waits for a lock that another engine may hold.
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

//! In dependency order, keeps a failed or blocked lane from holding up independent lanes.
//!
//! A lane that fails is retried while the process keeps running. If it shares an engine, it first
//! moves to an isolation bundle, and returns once that bundle has worked for a while. If a shared
//! isolation bundle stays stuck, the lanes that only wait behind its failing lane return on trial.

use std::time::{Duration, Instant};

use walbraid_apply::engine::Status;
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_schemas::{Lsn, StopKind};
use walbraid_subscriber::config::LaneOrder;
use walbraid_subscriber::store::lanes::layout::StoredLayout;

use crate::lane::context::LaneContext;

/// How long an engine may have work without committing any before it counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// How long an isolation bundle must run unblocked before its lanes return.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);

/// Why a bundle ended for its member to plan again.
#[derive(Debug)]
pub(crate) enum Replan {
    /// The stream has more lanes or another order.
    Layout(StoredLayout),
    /// This lane holds up the others of its bundle.
    Isolate(u32),
    /// This lane holds up the others of its isolation bundle, which return to their own.
    IsolateOnly(u32),
    /// The lanes of this isolation bundle work again.
    Recovered,
}

/// Whether other lanes can continue after this error, and a change on the subscriber can fix it.
pub(super) fn is_confined(lane: &LaneContext, kind: StopKind) -> bool {
    use StopKind::{Conflict, MissingRight, RowRefused, SubscriberError, SubscriberShape};
    lane.bundle.order == LaneOrder::Dependency
        && lane.bundle.lane_count > 1
        && matches!(
            kind,
            Conflict | MissingRight | RowRefused | SubscriberError | SubscriberShape
        )
}

/// Isolates the lane whose link follows `applied`, if that frees other lanes.
pub(super) fn isolate(
    lane: &LaneContext,
    ledger: &LaneProgressMap,
    applied: Lsn,
) -> Option<Replan> {
    let bundle = &lane.bundle;
    if bundle.order != LaneOrder::Dependency || bundle.lanes.len() == 1 {
        return None;
    }
    let stuck = ledger.lane_after(applied)?;
    if !lane.is_isolated {
        return Some(Replan::Isolate(stuck));
    }
    let age = Duration::from_millis(lane.now_ms());
    (age >= RECOVERED_AFTER).then_some(Replan::IsolateOnly(stuck))
}

/// Notices an engine that is blocked, or has not been for a while.
pub(super) struct BlockWatch {
    applied: Lsn,
    moved_at: Instant,
    blocked_at: Instant,
}

impl BlockWatch {
    pub(super) fn new() -> Self {
        Self {
            applied: Lsn::INVALID,
            moved_at: Instant::now(),
            blocked_at: Instant::now(),
        }
    }

    /// Takes the engine's status. A large transaction is not interrupted unless it is retried.
    pub(super) fn check(
        &mut self,
        lane: &LaneContext,
        ledger: &LaneProgressMap,
        status: &Status,
    ) -> Option<Replan> {
        let is_large = status.large.is_some() && status.waiting.is_none();
        let is_idle = status.units + status.window_transactions == 0;
        let has_moved = std::mem::replace(&mut self.applied, status.applied_lsn) != self.applied;
        if has_moved || is_idle || is_large {
            self.moved_at = Instant::now();
        }
        if self.moved_at.elapsed() >= BLOCKED_AFTER {
            self.blocked_at = Instant::now();
            return isolate(lane, ledger, self.applied);
        }
        let has_recovered = !is_large && self.blocked_at.elapsed() >= RECOVERED_AFTER;
        (lane.is_isolated && has_recovered).then_some(Replan::Recovered)
    }
}

//! The scheduler's pass over the uncommitted units: sends each one that may run to a worker.
//!
//! `schedule::scheduler` explains which worker may take a unit. This module combines that rule with
//! the DAG, and decides whether an attempt is *in order* (`schedule::commit_order`). A unit is
//! split only if its predecessors may still be running when it starts on the chosen worker.

use std::sync::Arc;

use super::coordinator::CommitCoordinator;
use super::entry::{AttemptPart, UnitAttempt, UnitEntry};
use super::lanes::{is_settled, waits_for_peer};
use super::retries::RetryTracker;
use crate::dependency::dag::Dag;
use crate::protocol::action::{Action, AttemptOverlap};
use crate::schedule::commit_order::{self, Commit, OnMissing};
use crate::schedule::cross_lane::CrossLane;
use crate::schedule::scheduler::{Bound, Scheduler, WorkerId};
use crate::transaction::state::Step;

#[derive(Debug)]
pub(super) struct DispatchRules<'a> {
    pub(super) dag: &'a Dag,
    pub(super) lanes: &'a CrossLane,
    pub(super) on_missing: OnMissing,
    pub(super) retries: &'a RetryTracker,
    /// The head has failed, and its pause before the next attempt is not over.
    pub(super) is_head_paused: bool,
}

/// Where the uncommitted units are that a unit must follow: its predecessors, or all earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EarlierUnits {
    /// There are no such earlier units.
    None,
    /// All those earlier units are on this worker, and their COMMITs are sent.
    On(WorkerId),
    /// Those earlier units are on several workers, or one of them or its COMMIT is not sent yet.
    Scattered,
}

impl EarlierUnits {
    fn add(self, entry: Option<&UnitEntry>) -> Self {
        match entry.and_then(|entry| entry.attempt) {
            Some(attempt) if attempt.commit_sent && self.precede_on(attempt.worker) => {
                Self::On(attempt.worker)
            }
            _ => Self::Scattered,
        }
    }

    /// Whether all these earlier units commit before the next unit on `worker` starts.
    fn precede_on(self, worker: WorkerId) -> bool {
        self == Self::None || self == Self::On(worker)
    }

    /// The workers on which a unit may run if it must see the changes of these earlier units.
    fn bound(self) -> Bound {
        match self {
            Self::None => Bound::Free,
            Self::On(worker) => Bound::To(worker),
            Self::Scattered => Bound::Nowhere,
        }
    }
}

/// Where a unit may run.
#[derive(Clone, Copy, Debug)]
struct UnitPlacement {
    /// The units that it must follow if it runs whole.
    predecessors: EarlierUnits,
    /// Its early changes may run on any worker.
    may_split: bool,
}

impl UnitPlacement {
    fn bound(self) -> Bound {
        match self.may_split {
            true => Bound::Free,
            false => self.predecessors.bound(),
        }
    }
}

impl Scheduler {
    /// Sends every unit that may run now, oldest first. Returns whether it sent any.
    pub(super) fn dispatch(
        &mut self,
        units: &mut CommitCoordinator,
        rules: &DispatchRules<'_>,
        actions: &mut Vec<Action>,
    ) -> bool {
        let mut has_sent = false;
        let mut earlier = EarlierUnits::None;
        let mut is_full = None;
        for index in 0..units.len() {
            if let Some(entry) = units.get(index).filter(|entry| !entry.is_sent()) {
                if earlier == EarlierUnits::Scattered
                    && *is_full.get_or_insert_with(|| self.is_full())
                {
                    break;
                }
                if (index > 0 || !rules.is_head_paused)
                    && let Some(placement) = find_placement(entry, earlier, units, rules)
                    && let Some(worker) = self.place(placement.bound(), entry.size_bytes)
                    && let Some(entry) = units.get_mut(index)
                    && let Some(run) = self.start_attempt(entry, worker, earlier, placement, rules)
                {
                    actions.push(run);
                    has_sent = true;
                    is_full = None;
                }
            }
            earlier = earlier.add(units.get(index));
        }
        has_sent
    }

    /// Assigns the unit to the worker, and returns the order to run it.
    fn start_attempt(
        &mut self,
        entry: &mut UnitEntry,
        worker: WorkerId,
        earlier: EarlierUnits,
        placement: UnitPlacement,
        rules: &DispatchRules<'_>,
    ) -> Option<Action> {
        let is_next = earlier.precede_on(worker);
        let overlap = if is_next {
            AttemptOverlap::None
        } else if placement.predecessors.precede_on(worker) {
            AttemptOverlap::Whole
        } else {
            AttemptOverlap::Split(entry.late.clone()?)
        };
        let is_in_order = is_next && is_settled(rules.lanes, &entry.unit);
        let commit = commit_order::mode(is_in_order, rules.on_missing);
        let commit_sent = commit == Commit::InBurst;
        let queue = self.worker(worker)?;
        if !entry.enter(Step::Sent) {
            return None;
        }
        queue.takes(entry.unit.id, entry.size_bytes, commit_sent);
        entry.attempt = Some(UnitAttempt {
            worker,
            is_in_order,
            is_unsettled: is_next && !is_in_order,
            part: match overlap {
                AttemptOverlap::None | AttemptOverlap::Whole => AttemptPart::Whole,
                AttemptOverlap::Split(_) => AttemptPart::Early,
            },
            commit_sent,
        });
        if entry.unit.is_open() {
            entry.pieces.start(&entry.unit);
        }
        let first = entry.unit.transactions.first();
        Some(Action::Run {
            worker,
            run: queue.run,
            unit: Arc::clone(&entry.unit),
            commit,
            overlap,
            singly: first.is_some_and(|first| first.commit_lsn <= rules.retries.singly_until()),
            examine_until: rules.retries.examines(&entry.unit),
        })
    }
}

/// Finds where a unit may run, if anywhere. It must follow its predecessors in the DAG, or all
/// `earlier` units if it has to run in order.
fn find_placement(
    entry: &UnitEntry,
    earlier: EarlierUnits,
    units: &CommitCoordinator,
    rules: &DispatchRules<'_>,
) -> Option<UnitPlacement> {
    let unit = &entry.unit;
    if unit.mapping_error().is_some() || entry.lacks_pieces() || waits_for_peer(rules.lanes, unit) {
        return None;
    }
    if earlier == EarlierUnits::None || entry.must_run_in_order() {
        return Some(UnitPlacement {
            predecessors: earlier,
            may_split: false,
        });
    }
    let edges = rules.dag.predecessors(unit.id);
    let mut predecessors = EarlierUnits::None;
    for edge in edges {
        predecessors = predecessors.add(units.position(edge.unit).and_then(|at| units.get(at)));
        if predecessors == EarlierUnits::Scattered {
            break;
        }
    }
    Some(UnitPlacement {
        predecessors,
        may_split: entry.late.is_some() && !edges.iter().any(|edge| edge.delays_all()),
    })
}

//! Takes units back from their workers.
//!
//! A unit that fails also undoes all later units on its worker. The engine orders a rollback
//! itself if an open unit will never be complete, if a unit missed rows while it ran out of order,
//! or if an earlier unit or another lane may need its locks, its resources or its worker.

use std::sync::Arc;

use super::CommitCoordinator;
use crate::engine::entry::{AttemptId, UnitEntry};
use crate::protocol::action::Action;
use crate::schedule::scheduler::{Scheduler, WorkerId};
use crate::transaction::state::Step;
use crate::transaction::unit::Unit;

/// A unit that has failed, and waits to be sent again.
#[derive(Debug)]
pub(in crate::engine) struct FailedUnit {
    pub(in crate::engine) unit: Arc<Unit>,
    pub(in crate::engine) is_head: bool,
    /// The unit is the head and ran in order, so no missing predecessor explains its error.
    pub(in crate::engine) is_final: bool,
    /// The unit ran while earlier units of this lane may have been running.
    pub(in crate::engine) has_overlapped: bool,
    /// The head ran after this lane's earlier units, but possibly before earlier transactions of
    /// other lanes. Its error is therefore not final.
    pub(in crate::engine) is_unsettled: bool,
    /// This unit, or a later one that was undone with it, must be read from the topic again,
    /// because its pieces were not kept.
    pub(in crate::engine) must_read_again: bool,
}

/// The result of a worker's report of row counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum CountVerdict {
    /// The unit waits for its turn to commit, or the report was about an undone attempt.
    Accepted,
    /// Rows were missing while the unit ran out of order. It is rolled back, to run in order.
    OutOfOrder,
    /// The head missed rows while other lanes lagged. It is rolled back, to run after them.
    Unsettled,
    /// No such unit is running, which breaks an invariant.
    Unexpected,
}

impl CommitCoordinator {
    /// Decides from a unit's row counts whether it may commit in its turn, or is rolled back.
    pub(in crate::engine) fn judge_row_counts(
        &mut self,
        id: AttemptId,
        has_missing_rows: bool,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> CountVerdict {
        let reporter = scheduler.find_reporter(id.worker, id.run);
        if reporter.is_none_or(|worker| worker.abandoning == Some(id.unit)) {
            return CountVerdict::Accepted;
        }
        let Some(index) = self.position(id.unit) else {
            return CountVerdict::Unexpected;
        };
        let entry = &mut self.units[index];
        if has_missing_rows && !is_final(index, entry) {
            let verdict = if is_unsettled(index, entry) {
                CountVerdict::Unsettled
            } else {
                CountVerdict::OutOfOrder
            };
            self.roll_back(index, Step::MadeSerial, scheduler, actions);
            verdict
        } else if entry.enter(Step::Executed) {
            CountVerdict::Accepted
        } else {
            CountVerdict::Unexpected
        }
    }

    /// Takes a failed unit, and all later units on its worker, back from that worker. Returns
    /// `None` if an earlier failure, a takeover or a rollback has already undone that attempt.
    pub(in crate::engine) fn undo_failed(
        &mut self,
        id: AttemptId,
        scheduler: &mut Scheduler,
    ) -> Option<FailedUnit> {
        let worker = scheduler.find_reporter(id.worker, id.run)?;
        let undone = worker.sweep_from(id.unit)?;
        let mut must_read_again = false;
        for entry in &mut self.units {
            if undone.contains(&entry.unit.id) {
                must_read_again |= entry.is_extended;
                if entry.unit.id != id.unit {
                    entry.enter(Step::Swept);
                    entry.attempt = None;
                }
            }
        }
        let index = self.position(id.unit)?;
        let entry = &mut self.units[index];
        let failed = FailedUnit {
            unit: Arc::clone(&entry.unit),
            is_head: index == 0,
            is_final: is_final(index, entry),
            has_overlapped: (entry.attempt)
                .is_some_and(|one| !one.is_in_order && !one.is_unsettled),
            is_unsettled: is_unsettled(index, entry),
            must_read_again,
        };
        entry.enter(Step::MadeSerial);
        entry.attempt = None;
        Some(failed)
    }

    /// Rolls back each unit that blocks an earlier one and has no COMMIT sent. Returns how many.
    pub(in crate::engine) fn roll_back_blockers(
        &mut self,
        waits: &[(WorkerId, WorkerId)],
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> usize {
        let mut rolled_back = 0;
        for (waiter, holder) in waits {
            if let Some(waiter) = self.find_running(*waiter, scheduler)
                && let Some(holder) = self.find_running(*holder, scheduler)
                && waiter < holder
                && self.roll_back(holder, Step::MadeSerial, scheduler, actions)
            {
                rolled_back += 1;
            }
        }
        rolled_back
    }

    /// Rolls back each unit after the head that was sent, but has no COMMIT sent. Returns how many.
    /// Each then runs in order, so that it cannot take a lock before the head again.
    pub(in crate::engine) fn roll_back_later_units(
        &mut self,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> usize {
        (1..self.len())
            .filter(|index| self.roll_back(*index, Step::MadeSerial, scheduler, actions))
            .count()
    }

    /// If the head needs a worker and all are taken, rolls back the newest unit that waits for its
    /// turn. Returns whether it did.
    pub(in crate::engine) fn free_worker(
        &mut self,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> bool {
        self.head().is_some_and(|head| !head.is_sent())
            && scheduler.is_full()
            && !scheduler.is_calling_back()
            && (self.units.iter().rposition(UnitEntry::awaits_turn))
                .is_some_and(|index| self.roll_back(index, Step::Swept, scheduler, actions))
    }

    /// Rolls the open unit back and forgets it. Returns false if there is none.
    pub(in crate::engine) fn drop_open_unit(
        &mut self,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(mut entry) = self.units.pop_back_if(|entry| entry.is_open()) else {
            return false;
        };
        entry.abandon(scheduler, actions);
        true
    }

    /// Rolls a unit back, to run again in the state after `step`. Returns false if no worker has
    /// the unit, or if its COMMIT was already sent.
    fn roll_back(
        &mut self,
        index: usize,
        step: Step,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(entry) = self.get_mut(index).filter(|entry| entry.awaits_turn()) else {
            return false;
        };
        entry.abandon(scheduler, actions);
        entry.enter(step);
        true
    }

    /// The index of the oldest unit that a worker has.
    fn find_running(&self, worker: WorkerId, scheduler: &mut Scheduler) -> Option<usize> {
        self.position(scheduler.worker(worker)?.units.first()?.id)
    }
}

fn is_final(index: usize, entry: &UnitEntry) -> bool {
    index == 0 && entry.attempt.is_some_and(|attempt| attempt.is_in_order)
}

fn is_unsettled(index: usize, entry: &UnitEntry) -> bool {
    index == 0 && entry.attempt.is_some_and(|attempt| attempt.is_unsettled)
}

//! The commit coordinator: holds the uncommitted units in commit order, and releases their COMMITs.
//!
//! The oldest of these units is the *head*. Only the head can be removed as committed, so units
//! commit in the lane's order, without a gap. `schedule::commit_order` has the rule for the next
//! COMMIT, and [`rollback`] takes units back from their workers.

mod blocked_head;
mod rollback;

use std::collections::VecDeque;
use std::collections::vec_deque::Iter;
use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;

use self::blocked_head::BlockedHeadTimer;
pub(super) use self::rollback::{CountVerdict, FailedUnit};
use super::entry::{AttemptId, AttemptPart, UnitEntry};
use super::touches::UnitTouches;
use crate::dependency::analyzer::Dependence;
use crate::dependency::dag::Dag;
use crate::mapping::MappingError;
use crate::protocol::action::Action;
use crate::schedule::commit_order::{self, Progress};
use crate::schedule::scheduler::Scheduler;
use crate::transaction::state::{State, Step};
use crate::transaction::unit::{Ending, Transaction, Unit, UnitId};
use crate::transaction::window::Window;

/// The distance between unit ids. The parts of a failed unit take the ids in between.
const ID_STRIDE: u64 = 1 << 20;

/// The oldest unit that waits to be sent to a worker.
#[derive(Clone, Debug)]
pub(super) struct UnsentUnit {
    pub(super) is_head: bool,
    /// The commit LSN of its first transaction.
    pub(super) commit_lsn: Lsn,
    pub(super) mapping_error: Option<Arc<MappingError>>,
}

#[derive(Debug)]
pub(super) struct CommittedUnit {
    pub(super) unit: Arc<Unit>,
    pub(super) ending: Ending,
    /// The number of its changes, including those that arrived while it ran.
    pub(super) changes: usize,
    /// How many workers got units when it was formed.
    pub(super) workers: usize,
    /// All of its changes waited for an earlier unit.
    pub(super) has_waited: bool,
}

#[derive(Debug, Default)]
pub(super) struct CommitCoordinator {
    units: VecDeque<UnitEntry>,
    last_id: u64,
    pub(super) blocked_head_timer: BlockedHeadTimer,
}

impl CommitCoordinator {
    /// Orders the late changes of each split unit whose predecessors have committed.
    pub(super) fn resume_units(
        &mut self,
        dag: &Dag,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) {
        for entry in &mut self.units {
            if let Some(attempt) = &mut entry.attempt
                && attempt.part == AttemptPart::Early
                && dag.predecessors(entry.unit.id).is_empty()
                && let Some(worker) = scheduler.worker(attempt.worker)
            {
                attempt.part = AttemptPart::Late;
                actions.push(Action::Resume {
                    worker: attempt.worker,
                    run: worker.run,
                    unit: entry.unit.id,
                });
            }
        }
    }

    /// Sends COMMIT for each executed unit whose turn has come. Returns whether it sent any.
    pub(super) fn release_commits(
        &mut self,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> bool {
        let mut previous = None;
        let mut has_released = false;
        for entry in &mut self.units {
            let Some(attempt) = &mut entry.attempt else {
                break;
            };
            if !attempt.commit_sent {
                let has_turn = entry.state == State::CommitWait
                    && commit_order::may_commit(attempt.worker, previous);
                let Some(worker) = scheduler.worker(attempt.worker).filter(|_| has_turn) else {
                    break;
                };
                attempt.commit_sent = true;
                worker.holds = None;
                has_released = true;
                actions.push(Action::Commit {
                    worker: attempt.worker,
                    run: worker.run,
                    unit: entry.unit.id,
                });
            }
            previous = Some(Progress {
                worker: attempt.worker,
                commit_sent: attempt.commit_sent,
            });
        }
        has_released
    }

    /// Removes the head, whose COMMIT has returned. `None` means a broken invariant: the reported
    /// unit is not the head, has not fully arrived, or was never allowed to commit on that worker.
    pub(super) fn remove_head(
        &mut self,
        id: AttemptId,
        scheduler: &mut Scheduler,
    ) -> Option<CommittedUnit> {
        let head = self.units.front_mut()?;
        let attempt = head.attempt.filter(|attempt| attempt.worker == id.worker)?;
        let ending = head.ending.as_ref().or(head.unit.ending()).cloned()?;
        if head.unit.id != id.unit || !attempt.commit_sent || !head.enter(Step::Committed) {
            return None;
        }
        let head = self.units.pop_front()?;
        let worker = scheduler.worker(id.worker)?;
        worker.gives_up(id.unit);
        worker.committed = ending.end_lsn;
        Some(CommittedUnit {
            changes: head.change_count(),
            workers: head.workers,
            has_waited: attempt.part == AttemptPart::Whole
                && (head.dependence != Dependence::NoConflict || head.must_run_in_order()),
            unit: head.unit,
            ending,
        })
    }

    /// Makes a unit of these transactions, with the next id. Ids rise in commit order.
    pub(super) fn number_unit(&mut self, transactions: Vec<Transaction>) -> Unit {
        self.last_id += ID_STRIDE;
        let id = UnitId(self.last_id);
        Unit { id, transactions }
    }

    pub(super) fn push(&mut self, entry: UnitEntry) {
        self.units.push_back(entry);
    }

    /// Replaces the head, which must not be on a worker, by one unit for each of its transactions.
    /// They run in order. The last one gets the head's conflict keys, so later units wait for all.
    pub(super) fn divide_head(&mut self) {
        let Some(mut head) = self.units.pop_front() else {
            return;
        };
        for (number, transaction) in head.unit.transactions.iter().enumerate().rev() {
            let id = UnitId(head.unit.id.0 + 1 + number as u64);
            let transactions = vec![transaction.clone()];
            let unit = Arc::new(Unit { id, transactions });
            let touches: UnitTouches = std::mem::take(&mut head.touches);
            let mut entry = UnitEntry::new(unit, touches, head.dependence);
            entry.is_serial = true;
            self.units.push_front(entry);
        }
    }

    /// Notes that the worker of an open unit has consumed the oldest piece in its queue.
    pub(super) fn release_piece(&mut self, unit: UnitId) {
        if let Some(entry) = self.position(unit).and_then(|index| self.get_mut(index)) {
            entry.pieces.consume_oldest();
        }
    }

    pub(super) fn clear(&mut self) {
        self.units.clear();
        self.blocked_head_timer = BlockedHeadTimer::default();
    }

    pub(super) fn iter(&self) -> Iter<'_, UnitEntry> {
        self.units.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.units.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.units.is_empty()
    }

    pub(super) fn head(&self) -> Option<&UnitEntry> {
        self.units.front()
    }

    pub(super) fn newest(&self) -> Option<&UnitEntry> {
        self.units.back()
    }

    /// The unit whose transaction is still arriving. Only the newest unit can be open.
    pub(super) fn open_unit(&mut self) -> Option<&mut UnitEntry> {
        self.units.back_mut().filter(|entry| entry.is_open())
    }

    pub(super) fn get(&self, index: usize) -> Option<&UnitEntry> {
        self.units.get(index)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut UnitEntry> {
        self.units.get_mut(index)
    }

    pub(super) fn position(&self, unit: UnitId) -> Option<usize> {
        let index = self.units.partition_point(|entry| entry.unit.id < unit);
        (self.units.get(index)?.unit.id == unit).then_some(index)
    }

    pub(super) fn oldest_unsent(&self) -> Option<UnsentUnit> {
        let index = self.iter().position(|entry| !entry.is_sent())?;
        let unit = &self.units.get(index)?.unit;
        Some(UnsentUnit {
            is_head: index == 0,
            commit_lsn: unit.transactions.first()?.commit_lsn,
            mapping_error: unit.mapping_error().cloned(),
        })
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.head().map(|head| head.unit.first_offset())
    }

    pub(super) fn count_transactions(&self) -> usize {
        self.iter().map(|entry| entry.unit.transactions.len()).sum()
    }

    pub(super) fn count_sent(&self) -> usize {
        self.iter().filter(|entry| entry.is_sent()).count()
    }

    /// Whether a large unit is on a worker, and a later unit or transaction follows it.
    pub(super) fn runs_large_before_others(&self, window: &Window) -> bool {
        let large = self.iter().position(|one| one.is_large && one.is_sent());
        large.is_some_and(|index| !window.is_empty() || index + 1 < self.len())
    }

    /// The memory of a running open unit's first pieces, which only further records can free.
    pub(super) fn pinned_bytes(&self) -> usize {
        let pinned = self.iter().filter(|one| one.is_open() && one.is_sent());
        pinned.map(|entry| entry.size_bytes).sum()
    }

    /// The memory of all units, including the pieces that workers have yet to consume.
    pub(super) fn size_bytes(&self) -> usize {
        let size = |entry: &UnitEntry| entry.size_bytes + entry.pieces.queued().bytes as usize;
        self.iter().map(size).sum()
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::Incarnation;
    use walbraid_schemas::chain::Position;
    use walbraid_schemas::error::StopKind;

    use super::*;
    use crate::engine::{Config, Engine};
    use crate::protocol::event::Event;

    #[test]
    fn a_step_that_does_not_fit_its_unit_stops_the_lane() {
        let start = Position {
            incarnation: Incarnation::default(),
            end_lsn: Lsn(1),
            claim_offset: -1,
            options_hash: None,
        };
        let mut engine = Engine::new(Config::sample(), start);
        let unit = Arc::new(Unit {
            id: UnitId(1),
            transactions: Vec::new(),
        });
        let mut entry = UnitEntry::new(unit, UnitTouches::default(), Dependence::NoConflict);
        assert!(!entry.enter(Step::Executed), "it was not sent");
        engine.coordinator.push(entry);
        let mut actions = Vec::new();
        engine.handle(0, Event::Tick, &mut actions);
        let Some(Action::Stop(stop)) = actions.last() else {
            panic!("{actions:?}");
        };
        assert_eq!(stop.kind, StopKind::Internal);
        let what = "unexpected step Executed for unit 1, which is READY";
        assert!(stop.message.ends_with(what), "{}", stop.message);
    }
}

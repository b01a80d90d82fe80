//! Units that are not committed, in the order of the log.
//!
//! Keeps each unit's state, its place in the graph, and the attempt that runs. Units are formed in
//! [`super::forming`] and sent here; in [`super::outcome`] is what becomes of them. Every change of
//! state goes through [`State::after`].

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;

use super::Config;
use super::counters::Tally;
use super::entry::{UnitAttempt, UnitEntry};
use super::recorder::UnitRecorder;
use crate::dependency::analyzer::ConflictHash;
use crate::dependency::dag::Dag;
use crate::dependency::footprint::Footprint;
use crate::mapping::MappingError;
use crate::old_values::resolver::Resolver;
use crate::protocol::action::Action;
use crate::schedule::commit_order::{self, Commit, OnMissing};
use crate::schedule::cross_lane::CrossLane;
use crate::schedule::scheduler::{Bound, Scheduler, WorkerId};
use crate::transaction::state::{State, Step};
use crate::transaction::unit::{Extension, Unit, UnitId};

/// Where everything before a unit is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PredecessorState {
    /// There is nothing.
    Nothing,
    /// All on one worker, their COMMITs on the way.
    On(WorkerId),
    /// Elsewhere, or not sent.
    Scattered,
}

impl PredecessorState {
    fn and(self, attempt: Option<UnitAttempt>) -> Self {
        match (self, attempt) {
            (Self::Nothing, Some(attempt)) if attempt.commit_sent => Self::On(attempt.worker),
            (Self::On(worker), Some(attempt))
                if attempt.commit_sent && attempt.worker == worker =>
            {
                self
            }
            _ => Self::Scattered,
        }
    }

    fn is_in_order_for(self, worker: WorkerId) -> bool {
        match self {
            Self::Nothing => true,
            Self::On(other) => other == worker,
            Self::Scattered => false,
        }
    }
}

/// The next unit that is not sent.
#[derive(Clone, Debug)]
pub(super) struct UnsentUnit {
    pub(super) is_head: bool,
    pub(super) commit_lsn: Lsn,
    pub(super) mapping_error: Option<Arc<MappingError>>,
}

#[derive(Debug)]
pub(super) struct PendingUnits {
    pub(super) units: VecDeque<UnitEntry>,
    pub(super) hash: ConflictHash,
    pub(super) dag: Dag,
    pub(super) scheduler: Scheduler,
    pub(super) lanes: CrossLane,
    pub(super) tally: Tally,
    pub(super) recorder: UnitRecorder,
    pub(super) next_id: u64,
    pub(super) footprint: Footprint,
    /// Transactions up to this commit LSN run with conflict detection; `None` disables that.
    pub(super) examine_until: Option<Lsn>,
    pub(super) resolver: Resolver,
    /// The rows of a unit larger than this are not looked at.
    pub(super) unit_bytes_max: usize,
    /// Transactions up to this commit LSN have a statement for each change.
    pub(super) singly_until: Lsn,
}

impl PendingUnits {
    pub(super) fn new(config: &Config, applied: Lsn) -> Self {
        let (rows_max, bytes_max) = (config.conflict_keys_max, config.in_flight.bytes_max);
        let mut resolver = Resolver::new(config.resolver, rows_max, bytes_max);
        resolver.restart(applied);
        Self {
            resolver,
            units: VecDeque::new(),
            hash: ConflictHash::new(config.conflict_keys_max),
            dag: Dag::default(),
            scheduler: Scheduler::new(config.workers, config.in_flight),
            lanes: CrossLane::default(),
            tally: Tally::default(),
            recorder: UnitRecorder::default(),
            next_id: 0,
            footprint: Footprint::default(),
            examine_until: None,
            unit_bytes_max: config.in_flight.bytes_max,
            singly_until: Lsn(0),
        }
    }

    pub(super) fn clear(&mut self) {
        self.units.clear();
        self.tally.expect_rereading();
        self.hash.clear();
        self.dag.clear();
        self.scheduler.clear();
    }

    pub(super) fn len(&self) -> usize {
        self.units.len()
    }

    /// True if all that is left is a unit that still arrives.
    pub(super) fn is_empty_but_open(&self) -> bool {
        self.units.iter().all(UnitEntry::is_open)
    }

    /// True if a PREPARE TRANSACTION under that gid is not committed.
    pub(super) fn prepares(&self, gid: &str) -> bool {
        let mut transactions = self.units.iter().flat_map(|entry| &entry.unit.transactions);
        transactions.any(|one| one.prepares(gid))
    }

    /// What went wrong if a unit was to take a step that does not fit its state.
    pub(super) fn misstep(&self) -> Option<String> {
        self.units.iter().find_map(|entry| {
            let step = entry.misstep?;
            let (UnitId(unit), state) = (entry.unit.id, entry.state.name());
            Some(format!(
                "unexpected step {step:?} for unit {unit}, which is {state}"
            ))
        })
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.units.front().map(|head| head.unit.first_offset())
    }

    pub(super) fn head(&self) -> Option<(&Unit, State)> {
        self.units.front().map(|head| (&*head.unit, head.state))
    }

    pub(super) fn in_flight(&self) -> usize {
        let sent = |entry: &&UnitEntry| entry.attempt.is_some();
        self.units.iter().filter(sent).count()
    }

    /// Bytes that stay until further records come: an open unit's that is with its worker.
    pub(super) fn stuck_bytes(&self) -> usize {
        self.bytes(|entry| entry.is_open() && entry.attempt.is_some())
    }

    /// Bytes that go without further records.
    pub(super) fn loose_bytes(&self) -> usize {
        let waiting = self.units.iter().map(|entry| entry.sent.waiting().bytes);
        let extensions: u64 = waiting.sum();
        extensions as usize + self.bytes(|entry| !entry.is_open() || entry.attempt.is_none())
    }

    fn bytes(&self, which: impl Fn(&UnitEntry) -> bool) -> usize {
        let which = |entry: &&UnitEntry| which(entry);
        self.units
            .iter()
            .filter(which)
            .map(|entry| entry.size_bytes)
            .sum()
    }

    /// A worker holds an extension no longer.
    pub(super) fn consumed(&mut self, unit: UnitId) {
        if let Some(place) = self.position(unit)
            && let Some(entry) = self.units.get_mut(place)
        {
            entry.sent.consumed();
        }
    }

    /// True if a report is about a run that was swept away already.
    pub(super) fn is_stale(&mut self, worker: WorkerId, run: u64) -> bool {
        self.scheduler
            .worker(worker)
            .is_none_or(|worker| worker.run != run)
    }

    pub(super) fn position(&self, unit: UnitId) -> Option<usize> {
        let place = self.units.partition_point(|entry| entry.unit.id < unit);
        let found = self.units.get(place)?;
        (found.unit.id == unit).then_some(place)
    }

    /// The oldest unit that is not sent.
    pub(super) fn unsent(&self) -> Option<UnsentUnit> {
        let unsent = |entry: &UnitEntry| entry.attempt.is_none();
        let place = self.units.iter().position(unsent)?;
        let unit = &self.units.get(place)?.unit;
        Some(UnsentUnit {
            is_head: place == 0,
            commit_lsn: unit.transactions.first()?.commit_lsn,
            mapping_error: unit.mapping_error().cloned(),
        })
    }

    /// Sends what may be sent, oldest first; `head_may` is false while the head pauses.
    pub(super) fn dispatch(
        &mut self,
        head_may: bool,
        on_missing: OnMissing,
        actions: &mut Vec<Action>,
    ) -> bool {
        let mut sent = false;
        let mut before = PredecessorState::Nothing;
        let mut is_full = None;
        for place in 0..self.units.len() {
            let Some(entry) = self.units.get(place) else {
                break;
            };
            if entry.attempt.is_none() {
                if before == PredecessorState::Scattered
                    && *is_full.get_or_insert_with(|| self.scheduler.is_full())
                {
                    break;
                }
                let may = place > 0 || head_may;
                if may && self.send(place, before, on_missing, actions) {
                    sent = true;
                    is_full = None;
                }
            }
            before = before.and(self.units.get(place).and_then(|entry| entry.attempt));
        }
        sent
    }

    fn send(
        &mut self,
        place: usize,
        before: PredecessorState,
        on_missing: OnMissing,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(entry) = self.units.get(place) else {
            return false;
        };
        let (id, size_bytes) = (entry.unit.id, entry.size_bytes);
        let bound = match before {
            _ if entry.unit.mapping_error().is_some() || entry.lacks_pieces() => Bound::Nowhere,
            _ if self.is_held(&entry.unit) => Bound::Nowhere,
            PredecessorState::Nothing => Bound::Free,
            PredecessorState::On(worker) if entry.is_alone() => Bound::To(worker),
            PredecessorState::Scattered if entry.is_alone() => Bound::Nowhere,
            _ => self.bound(id),
        };
        let Some(worker) = self.scheduler.place(bound, size_bytes) else {
            return false;
        };
        let is_next = before.is_in_order_for(worker);
        let in_order = is_next && self.is_settled(&entry.unit);
        let commit = commit_order::mode(in_order, on_missing);
        let commit_sent = commit == Commit::InBurst;
        let (Some(pool), Some(entry)) = (self.scheduler.worker(worker), self.units.get_mut(place))
        else {
            return false;
        };
        if !entry.enter(Step::Sent) {
            return false;
        }
        pool.takes(id, size_bytes, commit_sent);
        entry.attempt = Some(UnitAttempt {
            worker,
            in_order,
            unsettled: is_next && !in_order,
            commit_sent,
        });
        let unit = Arc::clone(&entry.unit);
        if unit.is_open() {
            entry.sent.begin(&unit);
        }
        let first = unit.transactions.first();
        let singly = first.is_some_and(|first| first.commit_lsn <= self.singly_until);
        actions.push(Action::Run {
            worker,
            run: pool.run,
            unit,
            commit,
            singly,
        });
        true
    }

    /// Where a unit's predecessors let it run.
    fn bound(&self, unit: UnitId) -> Bound {
        let mut bound = Bound::Free;
        for edge in self.dag.predecessors(unit) {
            let attempt = self
                .position(edge.unit)
                .and_then(|place| self.units.get(place))
                .and_then(|before| before.attempt)
                .filter(|attempt| attempt.commit_sent);
            let Some(attempt) = attempt else {
                return Bound::Nowhere;
            };
            match bound {
                Bound::Free => bound = Bound::To(attempt.worker),
                Bound::To(worker) if worker == attempt.worker => {}
                _ => return Bound::Nowhere,
            }
        }
        bound
    }

    /// Adds a piece to the open unit. None if no unit is open.
    pub(super) fn extend(&mut self, extension: Extension, actions: &mut Vec<Action>) -> Option<()> {
        let entry = self.units.back_mut().filter(|entry| entry.is_open())?;
        let size_bytes = extension.piece.size_bytes();
        let is_last = extension.ending.is_some();
        entry.truncates |= extension.piece.truncates();
        if let Some(wide) = &mut entry.wide {
            wide.add(&extension.piece, &mut self.footprint);
        }
        let Some(attempt) = entry.attempt else {
            let unit = Arc::make_mut(&mut entry.unit);
            let transaction = unit.transactions.last_mut()?;
            transaction.pieces.push(extension.piece);
            transaction.ending = extension.ending;
            entry.size_bytes += size_bytes;
            if is_last {
                self.arrived();
            }
            return Some(());
        };
        let run = self.scheduler.worker(attempt.worker)?.run;
        entry.extended = true;
        entry.sent.follow(&extension.piece);
        entry.ending.clone_from(&extension.ending);
        let unit = entry.unit.id;
        actions.push(Action::Extend {
            worker: attempt.worker,
            run,
            unit,
            extension,
        });
        if is_last {
            self.arrived();
        }
        Some(())
    }

    /// Makes one unit of each transaction of the head, which is not sent.
    pub(super) fn split_head(&mut self) {
        let Some(head) = self.units.pop_front() else {
            return;
        };
        let UnitId(first) = head.unit.id;
        for (number, transaction) in head.unit.transactions.iter().enumerate().rev() {
            let id = UnitId(first + 1 + number as u64);
            let transactions = vec![transaction.clone()];
            let unit = Arc::new(Unit { id, transactions });
            // Each may touch what they touched together.
            let entry = UnitEntry::new(unit, head.touches.clone(), head.dependence);
            self.units.push_front(entry);
        }
        self.analyze_again();
    }
}

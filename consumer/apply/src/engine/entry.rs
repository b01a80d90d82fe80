//! The state of one uncommitted unit. Every change of its `State` goes through [`State::after`].

use std::sync::Arc;

use super::extent::SentPieces;
use super::touches::{OpenUnitTables, UnitTouches};
use crate::dependency::analyzer::Dependence;
use crate::dependency::late::LateChanges;
use crate::protocol::action::Action;
use crate::schedule::scheduler::{Scheduler, WorkerId};
use crate::transaction::state::{State, Step};
use crate::transaction::unit::{Ending, Extension, Transaction, Unit, UnitId};

/// Identifies the attempt that a worker reports on. `run` is the worker's generation, copied from
/// the order. A failure or a takeover raises the generation, which voids older reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptId {
    pub(super) worker: WorkerId,
    pub(super) run: u64,
    pub(super) unit: UnitId,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UnitAttempt {
    pub(super) worker: WorkerId,
    /// The attempt sees the changes of all earlier units: when it was sent, each of them had
    /// committed, or had its COMMIT queued on the same worker.
    pub(super) is_in_order: bool,
    /// The attempt follows this lane's earlier units, but other lanes may not have caught up.
    pub(super) is_unsettled: bool,
    pub(super) part: AttemptPart,
    pub(super) commit_sent: bool,
}

/// Which of a unit's changes its worker may apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttemptPart {
    /// All of them, in their order.
    Whole,
    Early,
    /// The late ones too, as the unit's predecessors have committed.
    Late,
}

#[derive(Debug)]
pub(super) struct UnitEntry {
    pub(super) unit: Arc<Unit>,
    pub(super) state: State,
    /// A state transition that was not allowed. That is a bug, and stops the lane.
    misstep: Option<Step>,
    pub(super) dependence: Dependence,
    /// The unit must run in order: its keys are unknown or too many, or it failed, missed rows, or
    /// was rolled back to release its locks.
    pub(super) is_serial: bool,
    /// The unit was open when it was formed, or is too large to get conflict keys for its rows.
    pub(super) is_large: bool,
    /// The unit truncates a table. That blocks the table's readers on the subscriber until it
    /// commits, so it must not start before its turn.
    truncates: bool,
    pub(super) touches: UnitTouches,
    /// The changes that must wait for the unit's predecessors, if the others may run before.
    pub(super) late: Option<Arc<LateChanges>>,
    /// How many workers got units when this one was formed.
    pub(super) workers: usize,
    /// The tables that an open unit has changed so far.
    pub(super) open_tables: Option<OpenUnitTables>,
    /// `None` while no worker has the unit.
    pub(super) attempt: Option<UnitAttempt>,
    /// Pieces went to the worker without being kept, so a retry must read them from the topic.
    pub(super) is_extended: bool,
    /// Where the transaction ends, if its last piece arrived while a worker had the unit.
    pub(super) ending: Option<Ending>,
    pub(super) size_bytes: usize,
    pub(super) pieces: SentPieces,
}

impl UnitEntry {
    pub(super) fn new(unit: Arc<Unit>, touches: UnitTouches, dependence: Dependence) -> Self {
        let state = if unit.is_open() {
            State::Receiving
        } else {
            State::Buffered
        };
        let mut entry = Self {
            size_bytes: unit.size_bytes(),
            is_large: false,
            truncates: unit.transactions.iter().any(Transaction::is_barrier),
            unit,
            state,
            misstep: None,
            dependence,
            is_serial: false,
            touches,
            late: None,
            workers: 1,
            open_tables: None,
            attempt: None,
            is_extended: false,
            ending: None,
            pieces: SentPieces::default(),
        };
        entry.enter(Step::Joined);
        if dependence == Dependence::Unknown {
            entry.enter(Step::NothingKnown);
            entry.enter(Step::MadeSerial);
        } else {
            entry.enter(Step::Analyzed);
        }
        entry
    }

    /// Enters the state after `step`. Returns false if the step does not fit the state.
    pub(super) fn enter(&mut self, step: Step) -> bool {
        self.is_serial |= step == Step::MadeSerial;
        let next = self.state.after(step);
        match next {
            Some(state) => self.state = state,
            None => self.misstep = Some(step),
        }
        next.is_some()
    }

    pub(super) fn describe_misstep(&self) -> Option<String> {
        Some(format!(
            "unexpected step {:?} for unit {}, which is {}",
            self.misstep?,
            self.unit.id.0,
            self.state.name()
        ))
    }

    /// Adds a piece to this open unit, or forwards the piece if a worker has the unit.
    pub(super) fn extend(
        &mut self,
        extension: Extension,
        scheduler: &mut Scheduler,
        actions: &mut Vec<Action>,
    ) -> Option<()> {
        self.truncates |= extension.piece.truncates();
        let Some(attempt) = self.attempt else {
            let transaction = Arc::make_mut(&mut self.unit).transactions.last_mut()?;
            self.size_bytes += extension.piece.size_bytes();
            transaction.pieces.push(extension.piece);
            transaction.ending = extension.ending;
            return Some(());
        };
        self.is_extended = true;
        self.pieces.enqueue(&extension.piece);
        self.ending.clone_from(&extension.ending);
        actions.push(Action::Extend {
            worker: attempt.worker,
            run: scheduler.worker(attempt.worker)?.run,
            unit: self.unit.id,
            extension,
        });
        Some(())
    }

    /// After an open unit's last piece, makes later units wait for it only if they use its tables.
    /// Returns false if all of them must still wait.
    pub(super) fn narrow_to_tables(&mut self) -> bool {
        let Some(touches) = self.open_tables.take().and_then(OpenUnitTables::finish) else {
            return false;
        };
        self.touches = touches;
        if self.dependence == Dependence::Barrier && !self.is_serial {
            self.dependence = Dependence::Conflict;
        }
        true
    }

    /// Orders the unit's worker, if any, to roll it back. The unit must be last in that queue.
    pub(super) fn abandon(&mut self, scheduler: &mut Scheduler, actions: &mut Vec<Action>) {
        if let Some(attempt) = self.attempt.take()
            && let Some(worker) = scheduler.worker(attempt.worker)
        {
            worker.gives_up(self.unit.id);
            worker.abandoning = Some(self.unit.id);
            actions.push(Action::Abandon {
                worker: attempt.worker,
                run: worker.run,
                unit: self.unit.id,
            });
        }
    }

    /// Whether the unit's transaction is still arriving.
    pub(super) fn is_open(&self) -> bool {
        self.unit.is_open() && self.ending.is_none()
    }

    pub(super) fn is_sent(&self) -> bool {
        self.attempt.is_some()
    }

    /// Whether a worker has the unit, but not yet its COMMIT. Such a unit can be rolled back.
    pub(super) fn awaits_turn(&self) -> bool {
        self.attempt.is_some_and(|attempt| !attempt.commit_sent)
    }

    /// Whether the unit was undone after it got pieces that were not kept, so it must be reread.
    pub(super) fn lacks_pieces(&self) -> bool {
        self.is_extended && !self.is_sent()
    }

    /// Whether the unit must follow all earlier units, and not only its predecessors in the DAG.
    pub(super) fn must_run_in_order(&self) -> bool {
        self.is_serial || self.truncates || self.dependence == Dependence::Barrier
    }

    /// The number of changes that have arrived so far.
    pub(super) fn change_count(&self) -> usize {
        if !self.unit.is_open() {
            return self.unit.change_count();
        }
        self.pieces.total().changes as usize
    }
}

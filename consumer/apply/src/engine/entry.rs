//! The state of one uncommitted unit.

use std::sync::Arc;

use super::extent::SentPieces;
use super::wide::{OpenUnitTables, UnitTouches};
use crate::dependency::analyzer::Dependence;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::state::{State, Step};
use crate::transaction::unit::{Ending, Transaction, Unit};

/// An attempt to apply a unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnitAttempt {
    pub(super) worker: WorkerId,
    /// When it was sent, everything unfinished before it was on the same worker with its COMMIT on
    /// the way, or there was nothing: what it finds is a fact once it is the head.
    pub(super) in_order: bool,
    /// It would have been in order, but other lanes had earlier transactions to apply.
    pub(super) unsettled: bool,
    pub(super) commit_sent: bool,
}

#[derive(Debug)]
pub(super) struct UnitEntry {
    pub(super) unit: Arc<Unit>,
    pub(super) state: State,
    /// A step that did not fit the state: see `Pending::misstep`.
    pub(super) misstep: Option<Step>,
    pub(super) dependence: Dependence,
    /// Runs only in order: nothing is known of it, or an attempt went wrong.
    pub(super) is_serial: bool,
    /// Its rows are not looked at.
    pub(super) is_large: bool,
    /// It empties tables: whoever reads them on the subscriber waits until it has committed, so it
    /// does not begin before its turn.
    pub(super) truncates: bool,
    pub(super) touches: UnitTouches,
    /// Of an open unit: what it touches beside that, as far as it has arrived.
    pub(super) wide: Option<OpenUnitTables>,
    pub(super) attempt: Option<UnitAttempt>,
    /// Pieces were sent that are not kept: the unit cannot be sent again as it is.
    pub(super) extended: bool,
    /// The ending that came with an extension.
    pub(super) ending: Option<Ending>,
    pub(super) size_bytes: usize,
    /// What of it was given to the worker, if it grows there.
    pub(super) sent: SentPieces,
}

impl UnitEntry {
    /// A unit that was analysed, of transactions that came from the window.
    pub(super) fn new(unit: Arc<Unit>, touches: UnitTouches, dependence: Dependence) -> Self {
        let state = match unit.is_open() {
            true => State::Receiving,
            false => State::Buffered,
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
            wide: None,
            attempt: None,
            extended: false,
            ending: None,
            sent: SentPieces::default(),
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

    pub(super) fn is_open(&self) -> bool {
        self.unit.is_open() && self.ending.is_none()
    }

    /// Goes on to the state after `step`. Returns false if there is none.
    pub(super) fn enter(&mut self, step: Step) -> bool {
        self.is_serial |= step == Step::MadeSerial;
        match self.state.after(step) {
            Some(state) => {
                self.state = state;
                true
            }
            None => {
                self.misstep = Some(step);
                false
            }
        }
    }

    /// It was taken from its worker, which had pieces that nobody else has.
    pub(super) fn lacks_pieces(&self) -> bool {
        self.extended && self.attempt.is_none()
    }

    /// Must find nothing unfinished before it but on its own connection.
    pub(super) fn is_alone(&self) -> bool {
        self.is_serial || self.truncates || self.dependence == Dependence::Barrier
    }

    /// How many changes it has, as far as they have arrived.
    pub(super) fn change_count(&self) -> usize {
        if !self.unit.is_open() {
            return self.unit.change_count();
        }
        (self.sent.sent.changes + self.sent.waiting().changes) as usize
    }
}

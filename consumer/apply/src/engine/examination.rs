//! Reruns a unit with conflict detection after it has violated a unique index, and offers to skip
//! the transaction that stops the lane.

use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{Stop, StopKind};

use super::Engine;
use crate::change::batch::Sharing;
use crate::change::failure::Failure;
use crate::resolution::offer_skip;
use crate::transaction::unit::{Transaction, Unit};

const UNIQUE_VIOLATION: &str = "23505";

impl Engine {
    /// Enables both. The caller must then pass [`super::Output::Examine`], or the result of
    /// [`Engine::examines`], on to its workers.
    pub fn detect_conflicts(&mut self) {
        self.pending.examine_until.get_or_insert(Lsn(0));
    }

    /// If the unit must run with detection, the commit LSN up to which that holds.
    pub fn examines(&self, unit: &Unit) -> Option<Lsn> {
        let first = unit.transactions.first()?;
        self.pending
            .examine_until
            .filter(|until| first.commit_lsn <= *until)
    }

    /// The error that `describe` gives for a transaction, with the offer to skip it. A parked
    /// transaction cannot be skipped, and has no end LSN to report.
    pub(super) fn stop_at(
        &self,
        transaction: &Transaction,
        describe: impl FnOnce(&Transaction) -> Stop,
    ) -> Stop {
        if self.is_replay {
            return describe(&Transaction {
                ending: None,
                ..transaction.clone()
            });
        }
        let stop = describe(transaction);
        let has_rows = matches!(
            transaction.kind,
            LinkKind::Transaction | LinkKind::CommitPrepared
        );
        match self.pending.examine_until.is_some() && has_rows && stop.kind != StopKind::Prepared {
            true => offer_skip(stop, transaction.xid, transaction.commit_lsn),
            false => stop,
        }
    }

    /// Turns detection on for the unit's next attempt, and returns whether that changes anything.
    pub(super) fn starts_examining(&mut self, unit: &Unit, failure: &Failure) -> bool {
        // Folding alone violates an index if rows swap unique values. Plain statements rule that
        // out at a fraction of the cost of detection.
        let may_be_folded =
            matches!(failure, Failure::Batch { .. }) && Sharing::of(unit, false).folds(unit);
        let starts = failure.sqlstate() == Some(UNIQUE_VIOLATION)
            && !may_be_folded
            && self.pending.examine_until.is_some()
            && self.examines(unit).is_none();
        if starts {
            self.pending.examine_until = unit.transactions.last().map(|last| last.commit_lsn);
        }
        starts
    }
}

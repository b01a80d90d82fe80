//! Reruns a unit with conflict detection after it has violated a unique index, and offers to skip
//! the transaction that stops the lane.

use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{LaneStop, Stop, StopKind};

use super::Engine;
use crate::change::batch::Sharing;
use crate::change::failure::{Failure, locate};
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

    /// The last stop that the engine has built for a transaction, with the facts for which
    /// `Action::Stop` has no field.
    #[doc(hidden)]
    pub fn take_located_stop(&mut self) -> Option<LaneStop> {
        self.located_stop.take()
    }

    /// Keeps the facts for [`Engine::take_located_stop`].
    pub(super) fn note_stop(&mut self, located: LaneStop) -> Stop {
        self.located_stop.insert(located).stop.clone()
    }

    /// The stop for a transaction that fails with `cause`, with the offer to skip it. A parked
    /// transaction cannot be skipped, and has no end LSN to report.
    pub(super) fn stop_at(&self, transaction: &Transaction, cause: Stop) -> LaneStop {
        let stream = &self.config.stream;
        if self.is_replay {
            let parked = Transaction {
                ending: None,
                ..transaction.clone()
            };
            return locate(cause, stream, &parked);
        }
        let has_rows = matches!(
            transaction.kind,
            LinkKind::Transaction | LinkKind::CommitPrepared
        );
        let is_skippable =
            self.pending.examine_until.is_some() && has_rows && cause.kind != StopKind::Prepared;
        let mut located = locate(cause, stream, transaction);
        if is_skippable && let Some(failed) = &mut located.facts.transaction {
            failed.is_skippable = true;
            located.stop = offer_skip(located.stop, failed.xid, failed.commit_lsn);
        }
        located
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

//! Chooses the remedy for a failed unit, for missing rows, and for lock waits.
//!
//! The first of these cases that applies to a failure decides:
//!
//! 1. The head is a *guarded group* (several transactions of a stream that compares commit times),
//!    and met a lock, or found that the subscriber has another stream. It runs again at once. It is
//!    divided, unless this was its first failure on a lock.
//! 2. A session is in an unexpected state. A takeover reopens all sessions, but only once for a
//!    transaction, because a trigger can raise the same error.
//! 3. The error is transient, such as a deadlock, a shutdown or a full disk. The head runs again
//!    after a pause, and any other unit when its turn comes. There are two exceptions. A statement
//!    for many rows that is cancelled twice may always exceed `statement_timeout`, so case 6
//!    applies. If the server lacks resources, the unit may need too many locks, so 6 or 7 applies.
//! 4. The unit did not run in order, so the error is not final. It runs again in order.
//! 5. The error is a unique violation. The unit runs again with conflict detection, if enabled.
//! 6. A statement for many rows failed. The unit runs again with one statement for each change.
//! 7. The unit has several transactions. It is divided, so that those before the failing one
//!    commit, and the stop names one xid.
//! 8. A table may have changed, which can explain any error. A takeover rereads the catalog, once.
//! 9. The lane stops.

use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::lsn::Lsn;

use super::Engine;
use super::coordinator::{CountVerdict, FailedUnit};
use super::entry::AttemptId;
use crate::change::binding::BuildError;
use crate::change::failure::{Failure, locate};
use crate::mapping::MappingError;
use crate::protocol::action::{Action, TakeOver};
use crate::schedule::retry_rule::{self, Cause, Verdict};
use crate::schedule::scheduler::WorkerId;
use crate::sql::statement::guarded::group::OTHER_STREAM_SQLSTATE;
use crate::transaction::unit::Transaction;

impl Engine {
    pub(super) fn take_failure(
        &mut self,
        now_ms: u64,
        attempt: AttemptId,
        failure: &Failure,
        actions: &mut Vec<Action>,
    ) {
        let Some(failed) = self.coordinator.undo_failed(attempt, &mut self.scheduler) else {
            return;
        };
        let unit = &*failed.unit;
        let Some(first) = unit.transactions.first() else {
            return;
        };
        match failure_verdict(failure) {
            _ if self.retry_guarded_group(now_ms, &failed, first, failure) => {}
            Verdict::Desynchronized if self.retries.try_reconnect(unit) => {
                return self.take_over(TakeOver::OutcomeUnknown, actions);
            }
            Verdict::Transient(cause) if !failed.is_head => self.retries.count(cause),
            Verdict::Transient(Cause::Cancelled)
                if self.retries.was_cancelled(first)
                    && self.retries.try_singly(unit, failure, actions) => {}
            Verdict::Transient(Cause::Resources)
                if self.retries.try_singly(unit, failure, actions) =>
            {
                self.roll_back_later_units(actions);
            }
            Verdict::Transient(Cause::Resources) if unit.transactions.len() > 1 => {
                self.retries.count(Cause::Resources);
                self.divide_head();
                self.roll_back_later_units(actions);
            }
            Verdict::Transient(cause) => {
                if let Cause::LockTimeout | Cause::Deadlock | Cause::Resources = cause {
                    // A later unit may hold the lock or the resources that the head needs.
                    self.roll_back_later_units(actions);
                }
                let message = failure.message();
                let report = self.retries.pause_head(now_ms, first, cause, message);
                actions.extend(report.map(Action::Report));
            }
            _ if !failed.is_final => {
                self.retries.count(Cause::NotHead);
                if failed.has_overlapped {
                    self.analyzer.count_collision(unit, failure);
                }
                if failed.is_unsettled {
                    self.defer_head(actions);
                }
            }
            _ if self.retries.try_conflict_detection(unit, failure) => {}
            _ if self.retries.try_singly(unit, failure, actions) => {
                if failed.must_read_again {
                    // A reread of a large transaction is slow, so also reread the catalog now.
                    return self.reread_catalog(first.commit_lsn, actions);
                }
            }
            _ if unit.transactions.len() > 1 => return self.divide_head(),
            _ if !self.mapping_trust.was_reread_for(first.commit_lsn) => {
                return self.reread_catalog(first.commit_lsn, actions);
            }
            verdict => {
                let kind = match verdict {
                    Verdict::Definite(kind) => kind,
                    Verdict::Shape => StopKind::SubscriberShape,
                    Verdict::Desynchronized | Verdict::Transient(_) => StopKind::SubscriberError,
                };
                return self.stop_at_head(failure.describe(kind), actions);
            }
        }
        if failed.must_read_again {
            self.take_over(TakeOver::ReadAgain, actions);
        }
    }

    /// Retries a failed head of several transactions whose commit times are compared. Such a unit
    /// cannot wait for a lock, nor run beside another stream. Returns false for any other failure.
    fn retry_guarded_group(
        &mut self,
        now_ms: u64,
        failed: &FailedUnit,
        first: &Transaction,
        failure: &Failure,
    ) -> bool {
        if failed.unit.group_skew_ms().is_none() {
            return false;
        }
        let cause = match failure_verdict(failure) {
            Verdict::Transient(cause @ (Cause::LockTimeout | Cause::Deadlock)) => cause,
            _ if failure.sqlstate() == Some(OTHER_STREAM_SQLSTATE) => {
                self.unit_sizer.suspend_groups(now_ms);
                Cause::Batch
            }
            _ => return false,
        };
        if failed.is_head {
            self.retries.count(cause);
            if cause == Cause::Batch || self.retries.note_lock_failure(first) {
                self.divide_head();
            }
        }
        failed.is_head
    }

    /// Handles a unit whose statements were executed, and which waits for its COMMIT.
    pub(super) fn take_row_counts(
        &mut self,
        attempt: AttemptId,
        has_missing_rows: bool,
        actions: &mut Vec<Action>,
    ) {
        let units = &mut self.coordinator;
        match units.judge_row_counts(attempt, has_missing_rows, &mut self.scheduler, actions) {
            CountVerdict::Accepted => {}
            CountVerdict::OutOfOrder => self.retries.count(Cause::NotFound),
            CountVerdict::Unsettled => {
                self.retries.count(Cause::NotFound);
                self.defer_head(actions);
            }
            CountVerdict::Unexpected => {
                let bug = format!("counts of unit {} out of turn", attempt.unit.0);
                self.stop_for_bug(&bug, actions);
            }
        }
    }

    /// Handles the subscriber's lock waits: pairs of a waiting worker and the lock's holder.
    pub(super) fn take_lock_waits(
        &mut self,
        waits: &[(WorkerId, WorkerId)],
        actions: &mut Vec<Action>,
    ) {
        let units = &mut self.coordinator;
        units.blocked_head_timer.note_answer();
        let rolled_back = units.roll_back_blockers(waits, &mut self.scheduler, actions);
        self.retries.count_many(Cause::Blocked, rolled_back);
        if self.may_wait_for_peer_lock(waits) {
            self.roll_back_later_units(actions);
        }
    }

    pub(super) fn roll_back_later_units(&mut self, actions: &mut Vec<Action>) {
        let units = &mut self.coordinator;
        let rolled_back = units.roll_back_later_units(&mut self.scheduler, actions);
        self.retries.count_many(Cause::MadeWay, rolled_back);
    }

    pub(super) fn divide_head(&mut self) {
        self.coordinator.divide_head();
        self.analyzer.rebuild_dag(&self.coordinator, &mut self.dag);
    }

    pub(super) fn outdate_mappings(&mut self) {
        let is_buffered = self.buffer.forget_mapped();
        let is_waiting = is_buffered || self.intake.has_held() || !self.window.is_empty();
        self.mapping_trust.outdate(is_waiting, &self.coordinator);
    }

    /// Handles a head that does not fit the subscriber's tables: rereads the catalog, then stops.
    pub(super) fn refuse_unmapped_head(
        &mut self,
        commit_lsn: Lsn,
        error: &MappingError,
        actions: &mut Vec<Action>,
    ) {
        if self.mapping_trust.was_reread_for(commit_lsn) {
            self.stop_at_head(error.stop(), actions);
        } else {
            self.reread_catalog(commit_lsn, actions);
        }
    }

    fn reread_catalog(&mut self, commit_lsn: Lsn, actions: &mut Vec<Action>) {
        self.mapping_trust.distrust_all(commit_lsn);
        self.retries.count(Cause::Shape);
        self.take_over(TakeOver::ShapeChanged, actions);
    }

    /// Stops the lane because the head's first transaction fails with `cause`.
    fn stop_at_head(&mut self, cause: Stop, actions: &mut Vec<Action>) {
        let head = self.coordinator.head();
        let stop = match head.and_then(|head| head.unit.transactions.first()) {
            Some(transaction) => self.locate_stop(transaction, cause),
            None => cause,
        };
        self.stop(stop, actions);
    }

    /// Names the transaction in a stop error, and notes whether it can be skipped. One that
    /// was set aside during a table copy cannot be skipped, and has no end LSN to report.
    fn locate_stop(&self, transaction: &Transaction, cause: Stop) -> Stop {
        let stream = &self.config.stream;
        if self.intake.is_replay {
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
            self.retries.examine_until.is_some() && has_rows && cause.kind != StopKind::Prepared;
        let mut located = locate(cause, stream, transaction);
        if is_skippable && let Some(failed) = &mut located.facts.transaction {
            failed.is_skippable = true;
        }
        located
    }
}

/// Classifies a failure as transient, or as an error that can stop the lane.
pub fn failure_verdict(failure: &Failure) -> Verdict {
    match failure {
        Failure::Server { error, .. } => retry_rule::verdict(&error.sqlstate),
        Failure::Batch {
            error: Some(error), ..
        } => retry_rule::verdict(&error.sqlstate),
        Failure::Missing { .. } | Failure::Batch { error: None, .. } => {
            Verdict::Definite(StopKind::Conflict)
        }
        Failure::Build {
            error: BuildError::Mapping(_),
            ..
        } => Verdict::Shape,
        Failure::Build { error, .. } => Verdict::Definite(error.stop().kind),
    }
}

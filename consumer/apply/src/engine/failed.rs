//! What a failure means, and what is done about it.
//!
//! The cases, in the order in which they are looked at:
//!
//! 1. It says nothing about the unit (deadlock, shutdown, disk full…): again, after a pause; a unit
//!    that is not the head waits for its turn anyway. Or it says that a session is not in the state
//!    it should be in: new ones are opened, once, since a trigger may say that too.
//! 2. It is not a fact (rule 0): again, as the head. Or it is a unique violation: again, with
//!    conflict detection.
//! 3. It is that of a statement for many rows: again, with a statement for each change. So is a
//!    statement for many rows that was cancelled twice: it may be too much for `statement_timeout`,
//!    and will be each time. And one for which the server lacked room: it may need too many locks.
//! 4. The unit has several transactions: again, one by one, so that those before the failing one
//!    commit and the stop names one xid. So too where the server lacked room: together they may
//!    need more locks than there can be.
//! 5. A table may have changed since it was read, which can explain anything: the catalogue is read
//!    again first, once.
//! 6. It is a stop.
//!
//! Before all these: a guarded group that has met a lock twice, or another stream, runs again one
//! transaction at a time.
//!
//! That tables have changed may also be told ([`crate::protocol::event::Event::TablesChanged`])
//! before anything goes wrong, and perhaps nothing would: values would be cut to what a column was.
//! So what waits is read from the log again, once what was sent before is through; and so is what
//! was sent, should it have to be sent again.

use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::StopKind;

use super::Engine;
use super::outcome::FailedUnit;
use crate::change::binding::BuildError;
use crate::change::failure::Failure;
use crate::mapping::MappingError;
use crate::protocol::action::{Action, Report, TakeOver};
use crate::schedule::retry_rule::{self, Cause, Verdict};
use crate::schedule::scheduler::WorkerId;
use crate::sql::statement::guarded::group::OTHER_STREAM_SQLSTATE;
use crate::transaction::unit::{Ending, Transaction, Unit, UnitId};

/// A unit that is repeated, known by its oldest transaction.
#[derive(Clone, Debug)]
pub(super) struct UnitRetry {
    commit_lsn: Lsn,
    pub(super) cause: Cause,
    pub(super) since_ms: u64,
    pub(super) message: String,
    attempts: u32,
    not_before_ms: u64,
}

impl Engine {
    pub(super) fn failed(
        &mut self,
        now_ms: u64,
        (worker, run, unit): (WorkerId, u64, UnitId),
        failure: &Failure,
        actions: &mut Vec<Action>,
    ) {
        if self.pending.is_stale(worker, run) {
            return;
        }
        let Some(fallen) = self.pending.failed(worker, unit) else {
            return;
        };
        let Some(first) = fallen.unit.transactions.first() else {
            return;
        };
        let read_again = fallen.must_read_again;
        match failure_verdict(failure) {
            _ if self.repeats_guarded_group(now_ms, &fallen, failure) => {
                self.read_again_if(read_again, actions);
            }
            Verdict::Desynchronized if self.is_first_doubt(&fallen.unit) => {
                self.take_over(TakeOver::OutcomeUnknown, actions);
            }
            Verdict::Transient(cause) if !fallen.is_head => {
                self.count_retry(cause);
                self.read_again_if(read_again, actions);
            }
            Verdict::Transient(Cause::Cancelled)
                if self.was_cancelled(first) && self.applies_singly(&fallen, failure, actions) =>
            {
                self.read_again_if(read_again, actions);
            }
            Verdict::Transient(Cause::Resources)
                if self.applies_singly(&fallen, failure, actions) || self.splits(&fallen) =>
            {
                self.clear_the_way(actions);
                self.read_again_if(read_again, actions);
            }
            Verdict::Transient(cause) => {
                if matches!(
                    cause,
                    Cause::LockTimeout | Cause::Deadlock | Cause::Resources
                ) {
                    // Whose lock it was, nobody said in time: perhaps a later unit's. And what
                    // lacked may be with later units.
                    self.clear_the_way(actions);
                }
                self.retry(now_ms, first, cause, failure.message(), actions);
                self.read_again_if(read_again, actions);
            }
            _ if !fallen.is_fact => {
                self.count_retry(Cause::NotHead);
                if fallen.is_unsettled {
                    self.defer_head(actions);
                }
                self.read_again_if(read_again, actions);
            }
            _ if self.starts_examining(&fallen.unit, failure) => {
                self.read_again_if(read_again, actions);
            }
            _ if self.applies_singly(&fallen, failure, actions) => {
                if read_again {
                    // It takes long enough to do both at once.
                    self.read_shape_for(first.commit_lsn, actions);
                }
            }
            _ if fallen.unit.transactions.len() > 1 => self.pending.split_head(),
            _ if self.shape_read_for != Some(first.commit_lsn) => {
                self.read_shape_for(first.commit_lsn, actions);
            }
            Verdict::Shape => self.refuse(&fallen, failure, StopKind::SubscriberShape, actions),
            Verdict::Desynchronized => {
                self.refuse(&fallen, failure, StopKind::SubscriberError, actions);
            }
            Verdict::Definite(kind) => self.refuse(&fallen, failure, kind, actions),
        }
    }

    /// Runs the head again at once if it is a guarded group that has met a lock or another stream.
    /// A group cannot wait, so even a brief lock fails it. After a second one it is split.
    fn repeats_guarded_group(
        &mut self,
        now_ms: u64,
        fallen: &FailedUnit,
        failure: &Failure,
    ) -> bool {
        if fallen.unit.group_skew_ms().is_none() {
            return false;
        }
        let cause = match failure_verdict(failure) {
            Verdict::Transient(cause @ (Cause::LockTimeout | Cause::Deadlock)) => cause,
            _ if failure.sqlstate() == Some(OTHER_STREAM_SQLSTATE) => {
                self.suspend_groups(now_ms);
                Cause::Batch
            }
            _ => return false,
        };
        if fallen.is_head {
            self.count_retry(cause);
            let first = fallen.unit.transactions.first().map(|one| one.commit_lsn);
            if cause == Cause::Batch || std::mem::replace(&mut self.locked_group, first) == first {
                self.pending.split_head();
            }
        }
        fallen.is_head
    }

    /// No sessions were opened anew for the sake of any of these transactions so far. While the
    /// lane lags, a unit that is formed again may have others behind them.
    fn is_first_doubt(&mut self, unit: &Unit) -> bool {
        let [Some(oldest), Some(newest)] = [unit.transactions.first(), unit.transactions.last()]
        else {
            return false;
        };
        let before = self.distrusted_until;
        self.distrusted_until = newest.commit_lsn.max(before);
        oldest.commit_lsn > before
    }

    /// What went wrong in a statement for many rows is looked for change by change. False if that
    /// is not what happened.
    fn applies_singly(
        &mut self,
        fallen: &FailedUnit,
        failure: &Failure,
        actions: &mut Vec<Action>,
    ) -> bool {
        let transactions = &fallen.unit.transactions;
        let (Failure::Batch { .. }, Some(first), Some(last)) =
            (failure, transactions.first(), transactions.last())
        else {
            return false;
        };
        if first.commit_lsn <= self.pending.singly_until {
            return false;
        }
        self.pending.singly_until = last.commit_lsn;
        self.count_retry(Cause::Batch);
        actions.push(Action::Report(Report::Singly {
            xid: first.xid,
            commit_lsn: first.commit_lsn,
            message: failure.message(),
        }));
        true
    }

    /// The head's transactions run one by one from here on. False if it is one.
    fn splits(&mut self, fallen: &FailedUnit) -> bool {
        let several = fallen.unit.transactions.len() > 1;
        if several {
            self.count_retry(Cause::Resources);
            self.pending.split_head();
        }
        several
    }

    /// The transaction's unit was cancelled when it ran last.
    fn was_cancelled(&self, first: &Transaction) -> bool {
        let before = self.retry.as_ref();
        before.is_some_and(|retry| {
            retry.commit_lsn == first.commit_lsn && retry.cause == Cause::Cancelled
        })
    }

    /// Reads the catalogue again, for the sake of that transaction.
    fn read_shape_for(&mut self, commit_lsn: Lsn, actions: &mut Vec<Action>) {
        self.shape_read_for = Some(commit_lsn);
        self.distrusts_mappings = true;
        self.count_retry(Cause::Shape);
        self.take_over(TakeOver::ShapeChanged, actions);
    }

    /// Whether all tables must be mapped again, and not only those that were reported as changed.
    #[doc(hidden)]
    pub fn distrusts_mappings(&self) -> bool {
        self.distrusts_mappings
    }

    /// What is read from here on is mapped to other tables than what was read before.
    pub(super) fn tables_changed(&mut self) {
        let buffered = self.buffer.forget_mapped();
        self.outdated |= buffered || !self.held.is_empty() || !self.window.is_empty();
        let newest = self.pending.units.back();
        if let Some(newest) = newest.and_then(|newest| newest.unit.transactions.last()) {
            self.outdated_until = newest.commit_lsn;
        }
    }

    /// Reads what is outdated from the log again, once nothing that was sent stands before it.
    pub(super) fn read_outdated(&mut self, actions: &mut Vec<Action>) {
        let unsent = self.pending.unsent();
        self.outdated |= unsent.is_some_and(|next| next.commit_lsn <= self.outdated_until);
        let head = self.pending.units.front();
        let is_sent = head.is_some_and(|head| head.attempt.is_some());
        if self.outdated && !is_sent {
            self.take_over(TakeOver::ShapeChanged, actions);
        }
    }

    fn read_again_if(&mut self, must: bool, actions: &mut Vec<Action>) {
        if must {
            self.take_over(TakeOver::ReadAgain, actions);
        }
    }

    fn refuse(
        &mut self,
        fallen: &FailedUnit,
        failure: &Failure,
        kind: StopKind,
        actions: &mut Vec<Action>,
    ) {
        let Some(transaction) = fallen.unit.transactions.first() else {
            return;
        };
        let located = self.stop_at(transaction, failure.describe(kind));
        let stop = self.note_stop(located);
        self.stop(stop, actions);
    }

    /// The head cannot be mapped: read the catalogue again, then stop.
    pub(super) fn unmapped(
        &mut self,
        commit_lsn: Lsn,
        error: &Arc<MappingError>,
        actions: &mut Vec<Action>,
    ) {
        if self.shape_read_for != Some(commit_lsn) {
            self.read_shape_for(commit_lsn, actions);
            return;
        }
        let head = self.pending.head();
        let located = match head.and_then(|(unit, _)| unit.transactions.first()) {
            Some(transaction) => self.stop_at(transaction, error.stop()),
            None => error.stop().into(),
        };
        let stop = self.note_stop(located);
        self.stop(stop, actions);
    }

    fn retry(
        &mut self,
        now_ms: u64,
        first: &Transaction,
        cause: Cause,
        message: String,
        actions: &mut Vec<Action>,
    ) {
        self.count_retry(cause);
        let before = self
            .retry
            .take()
            .filter(|retry| retry.commit_lsn == first.commit_lsn);
        let attempts = before.as_ref().map_or(0, |retry| retry.attempts) + 1;
        let pause_ms = self.config.back_off.pause_ms(attempts);
        if before.is_none() {
            actions.push(Action::Report(Report::Retrying {
                cause,
                xid: first.xid,
                commit_lsn: first.commit_lsn,
                message: message.clone(),
                pause_ms,
            }));
        }
        self.retry = Some(UnitRetry {
            commit_lsn: first.commit_lsn,
            cause,
            since_ms: before.map_or(now_ms, |retry| retry.since_ms),
            message,
            attempts,
            not_before_ms: now_ms.saturating_add(pause_ms),
        });
    }

    pub(super) fn count_retry(&mut self, cause: Cause) {
        self.count_retries(cause, 1);
    }

    pub(super) fn count_retries(&mut self, cause: Cause, times: usize) {
        self.retries[cause as usize] += times as u64;
    }

    /// When a head that starts with that commit may be sent, if that is not yet.
    pub(super) fn retry_pause(&self, commit_lsn: Lsn, now_ms: u64) -> Option<u64> {
        let retry = self
            .retry
            .as_ref()
            .filter(|retry| retry.commit_lsn == commit_lsn)?;
        Some(retry.not_before_ms).filter(|not_before_ms| *not_before_ms > now_ms)
    }

    pub(super) fn recovered(&mut self, now_ms: u64, ending: &Ending, actions: &mut Vec<Action>) {
        let over = |retry: &mut UnitRetry| retry.commit_lsn < ending.end_lsn;
        if let Some(retry) = self.retry.take_if(over) {
            actions.push(Action::Report(Report::Recovered {
                cause: retry.cause,
                attempts: retry.attempts,
                for_ms: now_ms.saturating_sub(retry.since_ms),
            }));
        }
    }
}

/// What a failure says about its unit.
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

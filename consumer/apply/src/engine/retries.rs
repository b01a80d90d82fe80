//! Remembers which remedies were tried for which transactions, and counts retries by cause.
//!
//! Transactions are identified by commit LSN, because this state outlasts takeovers, after which
//! the units are formed differently. [`super::failure`] chooses the remedy.

use walbraid_schemas::lsn::Lsn;

use super::Waiting;
use crate::change::batch::Sharing;
use crate::change::failure::Failure;
use crate::protocol::action::{Action, Report};
use crate::schedule::retry_rule::{BackOff, Cause};
use crate::transaction::unit::{Transaction, Unit};

const UNIQUE_VIOLATION: &str = "23505";

#[derive(Clone, Debug)]
struct HeadRetry {
    /// The commit LSN of the head's first transaction.
    commit_lsn: Lsn,
    waiting: Waiting,
    attempts: u32,
    not_before_ms: u64,
}

#[derive(Debug)]
pub(super) struct RetryTracker {
    back_off: BackOff,
    head: Option<HeadRetry>,
    pub(super) counts: [u64; Cause::ALL.len()],
    /// Transactions up to this commit LSN use one statement for each change.
    singly_until: Lsn,
    /// Transactions up to this commit LSN run with conflict detection; `None` disables that.
    pub(super) examine_until: Option<Lsn>,
    /// For transactions up to this commit LSN, an unexpected session state has caused a takeover.
    reconnected_until: Lsn,
    /// The first commit LSN of the last unit that `note_lock_failure` has noted.
    locked_group: Option<Lsn>,
}

impl RetryTracker {
    pub(super) fn new(back_off: BackOff) -> Self {
        Self {
            back_off,
            head: None,
            counts: [0; Cause::ALL.len()],
            singly_until: Lsn(0),
            examine_until: None,
            reconnected_until: Lsn(0),
            locked_group: None,
        }
    }

    pub(super) fn count(&mut self, cause: Cause) {
        self.count_many(cause, 1);
    }

    pub(super) fn count_many(&mut self, cause: Cause, times: usize) {
        self.counts[cause as usize] += times as u64;
    }

    /// Delays the next attempt of the head, whose first transaction is `first`. Returns a report to
    /// log, unless that head has had a transient error before.
    pub(super) fn pause_head(
        &mut self,
        now_ms: u64,
        first: &Transaction,
        cause: Cause,
        message: String,
    ) -> Option<Report> {
        self.count(cause);
        let commit_lsn = first.commit_lsn;
        let before = self.find(commit_lsn);
        let attempts = before.map_or(0, |retry| retry.attempts) + 1;
        let since_ms = before.map_or(now_ms, |retry| retry.waiting.since_ms);
        let pause_ms = self.back_off.pause_ms(attempts);
        let report = before.is_none().then(|| Report::Retrying {
            cause,
            xid: first.xid,
            commit_lsn,
            message: message.clone(),
            pause_ms,
        });
        self.head = Some(HeadRetry {
            commit_lsn,
            waiting: Waiting {
                cause,
                since_ms,
                message,
            },
            attempts,
            not_before_ms: now_ms.saturating_add(pause_ms),
        });
        report
    }

    /// The end of the pause of the head that starts at `commit_lsn`, unless it has passed.
    pub(super) fn paused_until(&self, commit_lsn: Lsn, now_ms: u64) -> Option<u64> {
        Some(self.find(commit_lsn)?.not_before_ms).filter(|at_ms| *at_ms > now_ms)
    }

    /// Ends the head's retries if the commit up to `end_lsn` includes it.
    pub(super) fn finish(&mut self, now_ms: u64, end_lsn: Lsn) -> Option<Report> {
        let retry = self.head.take_if(|retry| retry.commit_lsn < end_lsn)?;
        Some(Report::Recovered {
            cause: retry.waiting.cause,
            attempts: retry.attempts,
            for_ms: now_ms.saturating_sub(retry.waiting.since_ms),
        })
    }

    pub(super) fn waiting(&self) -> Option<Waiting> {
        self.head.as_ref().map(|retry| retry.waiting.clone())
    }

    /// Whether the previous attempt of the head that starts with `first` was cancelled.
    pub(super) fn was_cancelled(&self, first: &Transaction) -> bool {
        let before = self.find(first.commit_lsn);
        before.is_some_and(|retry| retry.waiting.cause == Cause::Cancelled)
    }

    fn find(&self, commit_lsn: Lsn) -> Option<&HeadRetry> {
        let retry = self.head.as_ref();
        retry.filter(|retry| retry.commit_lsn == commit_lsn)
    }

    /// Notes that the unit starting with `first` failed on a lock. Returns true if it did before.
    pub(super) fn note_lock_failure(&mut self, first: &Transaction) -> bool {
        self.locked_group.replace(first.commit_lsn) == Some(first.commit_lsn)
    }

    /// Returns true if the sessions were not yet reopened for any of the unit's transactions. After
    /// that takeover, the unit may be formed again with further transactions.
    pub(super) fn try_reconnect(&mut self, unit: &Unit) -> bool {
        let [Some(first), Some(last)] = [unit.transactions.first(), unit.transactions.last()]
        else {
            return false;
        };
        let before = self.reconnected_until;
        self.reconnected_until = last.commit_lsn.max(before);
        first.commit_lsn > before
    }

    /// If a statement for many rows has failed, makes the unit's next attempt use one statement for
    /// each change. Returns false if that does not apply, or was already tried.
    pub(super) fn try_singly(
        &mut self,
        unit: &Unit,
        failure: &Failure,
        actions: &mut Vec<Action>,
    ) -> bool {
        let [Some(first), Some(last)] = [unit.transactions.first(), unit.transactions.last()]
        else {
            return false;
        };
        if !matches!(failure, Failure::Batch { .. }) || first.commit_lsn <= self.singly_until {
            return false;
        }
        self.singly_until = last.commit_lsn;
        self.count(Cause::Batch);
        actions.push(Action::Report(Report::Singly {
            xid: first.xid,
            commit_lsn: first.commit_lsn,
            message: failure.message(),
        }));
        true
    }

    pub(super) fn singly_until(&self) -> Lsn {
        self.singly_until
    }

    /// After a unique violation, turns conflict detection on for the unit's next attempt. Returns
    /// false if that does not apply, or was already tried.
    pub(super) fn try_conflict_detection(&mut self, unit: &Unit, failure: &Failure) -> bool {
        // Merging each row's changes can itself violate an index, if rows swap unique values. A
        // retry with one statement per change rules that out, and costs far less than detection.
        let may_be_folded =
            matches!(failure, Failure::Batch { .. }) && Sharing::of(unit, false).folds(unit);
        let starts = failure.sqlstate() == Some(UNIQUE_VIOLATION)
            && !may_be_folded
            && self.examine_until.is_some()
            && self.examines(unit).is_none();
        if starts {
            self.examine_until = unit.transactions.last().map(|last| last.commit_lsn);
        }
        starts
    }

    pub(super) fn examines(&self, unit: &Unit) -> Option<Lsn> {
        let first = unit.transactions.first()?;
        self.examine_until
            .filter(|until| first.commit_lsn <= *until)
    }
}

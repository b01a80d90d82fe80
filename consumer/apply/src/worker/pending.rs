//! The replies that a session still owes.
//!
//! The server replies in the order of the statements, so one queue says what each reply belongs to.

use std::collections::VecDeque;
use std::sync::Arc;

use super::sink::Sink;
use super::summary::CountedOperation;
use super::timing::StatementTimer;
use crate::change::failure::Place;
use crate::change::fold::FoldedCounts;
use crate::mapping::Mapped;
use crate::sql::statement::Statement;

/// A reply that is due.
#[derive(Debug)]
pub(super) enum ExpectedReply {
    /// CommandComplete of a statement whose row count does not matter.
    Control,
    /// CommandComplete of what finds the row of the change behind it.
    Find {
        place: Place,
        statement: Arc<Statement>,
        mapped: Arc<Mapped>,
    },
    /// CommandComplete of a change's statement.
    Change {
        place: Place,
        operation: CountedOperation,
        statement: Arc<Statement>,
        /// None for TRUNCATE, which has several.
        mapped: Option<Arc<Mapped>>,
        /// It deletes the row or changes its key, on which foreign keys act.
        uproots: bool,
        /// It changes no row if there is a conflict, and the unit must then be rerun.
        reruns: bool,
    },
    /// CommandComplete of what drops the records of an earlier transaction under that gid.
    Former(Arc<str>),
    /// CommandComplete of a statement for many rows.
    Batch {
        operation: CountedOperation,
        /// How many it must change; COPY takes all or fails.
        rows: Option<u64>,
        /// The statement checks that itself, and reports no count.
        is_checked: bool,
        mapped: Arc<Mapped>,
    },
    /// CommandComplete of a statement for net changes.
    Net {
        /// How many rows it must affect.
        rows: u64,
        /// The statement checks that itself, and reports no count.
        is_checked: bool,
        /// The first statement of a fold carries its counts.
        folded: FoldedCounts,
        mapped: Arc<Mapped>,
    },
    /// CommandComplete of COMMIT.
    Commit,
}

impl ExpectedReply {
    /// The OID of the relation, if this is a statement of a batch or a fold.
    pub(super) fn batched_relation(&self) -> Option<u32> {
        match self {
            Self::Batch { mapped, .. } | Self::Net { mapped, .. } => Some(mapped.relation().oid),
            _ => None,
        }
    }
}

/// The statements that were written and not yet answered.
#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    steps: VecDeque<ExpectedReply>,
    replies: u64,
    /// For each Parse or Close: the number of replies due before it, and the statement's id. The
    /// next reply after those confirms it.
    unconfirmed: VecDeque<(u64, u64)>,
    pub(super) timer: StatementTimer,
}

impl PendingReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// The step that the next reply or error belongs to.
    pub(super) fn front(&self) -> Option<&ExpectedReply> {
        self.steps.front()
    }

    /// The time of the step that has just completed, if it was timed. Precedes [`Self::complete`].
    pub(super) fn time_reply(&mut self, now_us: u64) -> Option<u64> {
        self.timer.complete_statement(self.replies, now_us)
    }

    /// Takes the step that has just completed.
    pub(super) fn complete(&mut self) -> Option<ExpectedReply> {
        self.replies += 1;
        while matches!(self.unconfirmed.front(), Some((before, _)) if *before < self.replies) {
            self.unconfirmed.pop_front();
        }
        self.steps.pop_front()
    }

    /// Expects no more replies. Returns the ids of the statements that may or may not be prepared.
    pub(super) fn clear(&mut self) -> impl Iterator<Item = u64> {
        self.steps.clear();
        self.timer.clear();
        self.unconfirmed.drain(..).map(|(_, id)| id)
    }

    pub(super) fn output<'a, S>(&'a mut self, sink: &'a mut S) -> StatementOutput<'a, S> {
        StatementOutput {
            pending: self,
            sink,
        }
    }
}

/// A sink together with the queue, so that a statement and its expected reply are written at once.
pub(super) struct StatementOutput<'a, S> {
    pending: &'a mut PendingReplies,
    pub(super) sink: &'a mut S,
}

impl<S: Sink> StatementOutput<'_, S> {
    /// The sink, for one statement whose reply is `step`.
    pub(super) fn expecting(&mut self, step: ExpectedReply) -> &mut S {
        let due = self.pending.steps.len() as u64;
        let number = self.pending.replies + due;
        let is_control = matches!(step, ExpectedReply::Control | ExpectedReply::Commit);
        // A statement's time starts at the reply before it.
        let is_candidate = due > 0 && !is_control;
        if self.pending.timer.add_statement(number, is_candidate) {
            self.sink.flush();
        }
        self.pending.steps.push_back(step);
        self.sink
    }

    /// The sink, for the Parse or Close of the statement with this id.
    pub(super) fn unconfirmed(&mut self, id: u64) -> &mut S {
        let before = self.pending.replies + self.pending.steps.len() as u64;
        self.pending.unconfirmed.push_back((before, id));
        self.sink
    }
}

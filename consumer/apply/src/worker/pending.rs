//! Tracks the replies that are due from the server.
//!
//! The server replies in statement order, so one queue matches each reply to its statement.

use std::collections::VecDeque;
use std::sync::Arc;

use super::sink::Sink;
use super::summary::CountedOperation;
use super::timing::StatementTimer;
use crate::change::failure::Place;
use crate::change::fold::FoldedCounts;
use crate::mapping::Mapped;
use crate::sql::statement::Statement;

/// The kind of statement that a due reply belongs to, with the data needed to interpret the reply.
#[derive(Debug)]
pub(super) enum ExpectedReply {
    /// A statement whose row count does not matter.
    Control,
    /// The statement that finds and locks the row for the next change.
    Locate {
        place: Place,
        statement: Arc<Statement>,
        mapped: Arc<Mapped>,
    },
    Change {
        place: Place,
        operation: CountedOperation,
        statement: Arc<Statement>,
        /// `None` for a TRUNCATE, which can have several tables.
        mapped: Option<Arc<Mapped>>,
        /// The change may delete or alter a referenced key, which fires foreign key actions.
        removes_key: bool,
        /// On a conflict the statement changes no row, and the unit must then be rerun.
        may_rerun: bool,
    },
    /// The statement that removes an unapplied transaction from the store, as its gid is reused.
    Orphan(Arc<str>),
    Batch {
        operation: CountedOperation,
        /// The rows that an UPDATE or DELETE must change. `None` for COPY: it writes all or fails.
        rows: Option<u64>,
        /// The statement fails if its row count is wrong, so the count in its reply is not used.
        is_checked: bool,
        mapped: Arc<Mapped>,
    },
    /// A statement for net changes (a row's changes merged into one) or for a postponed change, or
    /// a check that such merging or postponing was safe.
    Net {
        /// The number of rows that the statement must affect.
        rows: u64,
        /// The statement fails if its row count is wrong, so the count in its reply is not used.
        is_checked: bool,
        /// The publisher's changes to count. Of a table's merged changes, the first reply has all.
        folded: FoldedCounts,
        mapped: Arc<Mapped>,
    },
    Commit,
}

impl ExpectedReply {
    pub(super) fn batched_oid(&self) -> Option<u32> {
        match self {
            Self::Batch { mapped, .. } | Self::Net { mapped, .. } => Some(mapped.relation().oid),
            _ => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    queue: VecDeque<ExpectedReply>,
    reply_count: u64,
    /// The Parse and Close messages that may not have run, as (statements written before it,
    /// statement ID). The reply to the next statement confirms that the message ran.
    unconfirmed: VecDeque<(u64, u64)>,
    pub(super) timer: StatementTimer,
}

impl PendingReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn front(&self) -> Option<&ExpectedReply> {
        self.queue.front()
    }

    /// The duration of the statement that just completed, if timed. Call before [`Self::complete`].
    pub(super) fn time_reply(&mut self, now_us: u64) -> Option<u64> {
        self.timer.complete_statement(self.reply_count, now_us)
    }

    pub(super) fn complete(&mut self) -> Option<ExpectedReply> {
        self.reply_count += 1;
        while matches!(self.unconfirmed.front(), Some((before, _)) if *before < self.reply_count) {
            self.unconfirmed.pop_front();
        }
        self.queue.pop_front()
    }

    /// Forgets all due replies. Returns the IDs of statements whose Parse or Close is unconfirmed.
    pub(super) fn clear(&mut self) -> impl Iterator<Item = u64> {
        self.queue.clear();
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

/// Pairs a sink with the reply queue, so that writing a statement also records its expected reply.
pub(super) struct StatementOutput<'a, S> {
    pending: &'a mut PendingReplies,
    pub(super) sink: &'a mut S,
}

impl<S: Sink> StatementOutput<'_, S> {
    /// Queues `reply`, and returns the sink. The caller must write exactly one statement to it.
    pub(super) fn expecting(&mut self, reply: ExpectedReply) -> &mut S {
        let due = self.pending.queue.len() as u64;
        let number = self.pending.reply_count + due;
        let is_control = matches!(reply, ExpectedReply::Control | ExpectedReply::Commit);
        // Timing starts at the previous reply, so a statement can be timed only if a reply is due.
        let is_candidate = due > 0 && !is_control;
        if self.pending.timer.add_statement(number, is_candidate) {
            self.sink.flush();
        }
        self.pending.queue.push_back(reply);
        self.sink
    }

    /// Records a Parse or Close of statement `id`, and returns the sink to write that message to.
    pub(super) fn unconfirmed(&mut self, id: u64) -> &mut S {
        let before = self.pending.reply_count + self.pending.queue.len() as u64;
        self.pending.unconfirmed.push_back((before, id));
        self.sink
    }
}

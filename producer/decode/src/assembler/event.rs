//! What the assembler makes of messages.
//!
//! Events of links go to the encoder. The others are for whoever keeps the messages of streamed
//! transactions: what to keep, what to cut off again, what to throw away, and when to give it all
//! back ([`crate::assembler::Assembler::again`]).

use std::collections::HashSet;
use std::sync::Arc;

use walbraid_schemas::{LinkKind, Lsn, Origin};

use crate::assembler::kept::Kept;
use crate::assembler::streams::MessageDoubts;
use crate::decoder::relation::Relation;
use crate::decoder::relations::CurrentRelations;
use crate::pgoutput::message::Framing;
use crate::pgoutput::tuple::{OldTuple, Tuple};

/// One step of the stream, borrowing the message it came from.
#[derive(Clone, Debug, PartialEq)]
pub enum Event<'a> {
    /// A transaction that has at least one change, or a prepared one.
    Begin(Begin),
    /// A shape that the next change is the first to use.
    Relation(Arc<Relation>),
    /// A change of the open transaction.
    Change(Change<'a>),
    /// The open transaction is complete.
    Commit(Commit),
    /// A logical message outside of any transaction.
    Message(LogicalMessage<'a>),
    /// A prepared transaction was committed or rolled back.
    Settled(Settled),
    /// A transaction with nothing in it ended; no link of the log stems from it.
    Empty(Commit),
    /// A message of a transaction that is not complete: keep it behind what is kept of it already.
    Keep(Keep<'a>),
    /// What was kept of a transaction behind so many bytes was rolled back.
    Cut {
        /// The transaction.
        xid: u32,
        /// Bytes that stay.
        length: u64,
    },
    /// Nothing that was kept of this transaction is wanted any more.
    Drop {
        /// The transaction.
        xid: u32,
    },
    /// A transaction whose messages were kept is complete: give them back, or throw them away.
    Sealed(Box<Sealed>),
}

/// The head of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begin {
    /// [`LinkKind::Transaction`] or [`LinkKind::Prepare`].
    pub kind: LinkKind,
    /// Top-level xid.
    pub xid: u32,
    /// LSN of the record of the commit, or of the PREPARE.
    pub commit_lsn: Lsn,
    /// Time of the commit or the PREPARE, microseconds since the Unix epoch.
    pub commit_time_us: i64,
    /// The gid of a prepared one.
    pub gid: Option<String>,
    /// Where the transaction was replicated from, if it was.
    pub origin: Option<Origin>,
}

/// The end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    /// LSN behind the record of the commit or the PREPARE.
    pub end_lsn: Lsn,
}

/// How a prepared transaction ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// [`LinkKind::CommitPrepared`] or [`LinkKind::RollbackPrepared`].
    pub kind: LinkKind,
    /// Its xid.
    pub xid: u32,
    /// Its gid.
    pub gid: String,
    /// LSN of the record of the end; of a rollback, one below [`Settled::end_lsn`].
    pub commit_lsn: Lsn,
    /// LSN behind it.
    pub end_lsn: Lsn,
    /// Time of the end, microseconds since the Unix epoch.
    pub commit_time_us: i64,
    /// LSN behind the record of the PREPARE, if that came to this reader of the slot; else `0/0`.
    pub prepare_end_lsn: Lsn,
}

/// A message to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep<'a> {
    /// Its top-level transaction.
    pub xid: u32,
    /// What is kept.
    pub kept: Kept<'a>,
}

/// A transaction that is complete and whose messages were kept.
///
/// It carries the relations as they stand at its place, which are its own: what is kept of it was
/// described to it alone.
#[derive(Clone, Debug, PartialEq)]
pub struct Sealed {
    /// Under which xid its messages were kept.
    pub xid: u32,
    /// Its head.
    pub begin: Begin,
    /// Its end.
    pub end: Commit,
    /// Its subtransactions whose messages were kept, and of whose rollback nothing was said.
    pub subtransactions: Vec<u32>,
    /// Those of them that were rolled back all the same: their changes are passed over. For whoever
    /// gives back what was kept to fill in.
    pub rolled_back: HashSet<u32>,
    pub(crate) relations: CurrentRelations,
    pub(crate) framing: Framing,
    pub(crate) begun: bool,
    pub(crate) doubts: MessageDoubts,
}

impl Sealed {
    /// Whether a block had a logical message whose outcome is unknown. pgoutput does not name a
    /// message's subtransaction, and does not report every rollback.
    pub fn has_uncertain_message(&self) -> bool {
        self.doubts.has_message
    }

    /// Whether the publisher may have withheld a committed logical message. A message has the LSN
    /// of the next WAL record, so it can be sorted after the first row of the next savepoint. If
    /// the publisher notices at that row that the savepoint was rolled back, it discards both.
    pub fn may_lack_message(&self) -> bool {
        self.doubts.has_rollback
    }
}

/// One change of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Change<'a> {
    /// WAL position the walsender gave for the message; not monotonic within a transaction.
    pub lsn: Lsn,
    /// What is changed.
    pub kind: ChangeKind<'a>,
}

impl ChangeKind<'_> {
    /// Bytes of its rows, as they came.
    pub(crate) fn rows_bytes(&self) -> usize {
        let old_bytes = |old: &OldTuple<'_>| old.tuple().size_bytes();
        match self {
            Self::Insert { new, .. } => new.size_bytes(),
            Self::Update { old, new, .. } => old.as_ref().map_or(0, old_bytes) + new.size_bytes(),
            Self::Delete { old, .. } => old_bytes(old),
            Self::Truncate { .. } | Self::Message(_) => 0,
        }
    }
}

/// What a change does.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeKind<'a> {
    /// A row is inserted.
    Insert {
        /// Shape of its relation.
        relation: Arc<Relation>,
        /// The row.
        new: Tuple<'a>,
    },
    /// A row is updated.
    Update {
        /// Shape of its relation.
        relation: Arc<Relation>,
        /// Old key or row, where it was logged.
        old: Option<OldTuple<'a>>,
        /// The new row.
        new: Tuple<'a>,
    },
    /// A row is deleted.
    Delete {
        /// Shape of its relation.
        relation: Arc<Relation>,
        /// Old key or row.
        old: OldTuple<'a>,
    },
    /// Relations are truncated together.
    Truncate {
        /// Their shapes.
        relations: Vec<Arc<Relation>>,
        /// CASCADE was given.
        cascade: bool,
        /// RESTART IDENTITY was given.
        restart_identity: bool,
    },
    /// A transactional logical message.
    Message(LogicalMessage<'a>),
}

/// What pg_logical_emit_message wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogicalMessage<'a> {
    /// LSN behind the record of the message.
    pub lsn: Lsn,
    /// Part of a transaction.
    pub transactional: bool,
    /// Prefix.
    pub prefix: &'a str,
    /// Content.
    pub content: &'a [u8],
}

impl ChangeKind<'_> {
    pub(crate) fn relations(&self) -> &[Arc<Relation>] {
        match self {
            Self::Insert { relation, .. }
            | Self::Update { relation, .. }
            | Self::Delete { relation, .. } => std::slice::from_ref(relation),
            Self::Truncate { relations, .. } => relations,
            Self::Message(_) => &[],
        }
    }
}

/// The events of one message, in order.
#[derive(Debug, Default)]
pub struct Events<'a> {
    pub(crate) first: Option<Event<'a>>,
    /// Taken from the end.
    pub(crate) relations: Vec<Arc<Relation>>,
    pub(crate) last: Option<Event<'a>>,
}

impl<'a> Events<'a> {
    pub(crate) fn one(event: Event<'a>) -> Self {
        Self {
            last: Some(event),
            ..Self::default()
        }
    }

    pub(crate) fn two(first: Option<Event<'a>>, last: Event<'a>) -> Self {
        Self {
            first,
            ..Self::one(last)
        }
    }
}

impl<'a> Iterator for Events<'a> {
    type Item = Event<'a>;

    #[inline]
    fn next(&mut self) -> Option<Event<'a>> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        if let Some(relation) = self.relations.pop() {
            return Some(Event::Relation(relation));
        }
        self.last.take()
    }
}

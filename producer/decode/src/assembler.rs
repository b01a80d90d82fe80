//! Assembles pgoutput messages into the events of whole transactions.
//!
//! The assembler checks the order of messages and detects empty transactions. The format of the
//! topic belongs to [`crate::encoder`].
//!
//! Ordinary transactions arrive whole and in commit order, so they are not buffered. Each change is
//! passed on while the caller still holds its message, and memory use does not grow with the
//! transaction. The begin event is delayed until the first change, because an empty transaction
//! (PostgreSQL 14 sends them) is not a link; only its end is reported ([`Event::Empty`]). A
//! prepared transaction is a link even if it is empty.
//!
//! The caller must store changes that arrive before their outcome is known: the blocks of streamed
//! transactions (`streamed`), and a transaction that was prepared before the slot began to decode
//! at PREPARE (`two_phase`). When such a transaction is complete, it is
//! [`Sealed`](crate::assembler::event::Sealed). The caller then passes the stored changes back
//! (`sealed`), and they yield the same events as an ordinary transaction.
//!
//! A publisher may itself be a walbraid subscriber and publish all its tables. The tables that
//! describe its own streams are not replicated, because the next subscriber stores its own progress
//! in them.
//!
//! Invariants:
//!
//! - The events of links are `Begin (Relation* Change)* Commit`, or a single `Message`, `Settled`
//!   or `Empty` between transactions.
//! - A table definition is announced once ([`Event::Relation`]), after the begin and before the
//!   first change that uses it.
//! - A commit has the same LSN and time as its begin.

pub mod event;
pub mod kept;
pub mod message;
pub(crate) mod preview;
pub mod sealed;
pub mod streamed;
pub mod streams;
pub mod two_phase;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use walbraid_schemas::{LinkKind, Lsn, Origin};

use crate::assembler::event::{Begin, Change, ChangeKind, Commit, Event, Events, LogicalMessage};
use crate::assembler::streams::StreamedTransactions;
use crate::decoder::relation::Relation;
use crate::decoder::relations::CurrentRelations;
use crate::decoder::{Decoder, Streaming};
use crate::error::Undecodable;
use crate::pgoutput::message::Message;

/// Where the assembler is in the stream.
#[derive(Debug)]
enum AssemblerState {
    /// Between transactions.
    Idle,
    /// Behind a Begin, before the first change.
    Begun(Begin),
    /// Behind the first change.
    Open(Begin),
    /// In a block of this streamed transaction.
    Block(u32),
    /// Behind the begin of a transaction that was prepared before the slot decoded at PREPARE.
    Late(two_phase::LatePrepare),
    /// Behind its PREPARE.
    Prepared(two_phase::LatePrepare),
}

/// Makes events of the messages of one replication stream.
#[derive(Debug)]
pub struct Assembler {
    decoder: Decoder,
    /// The slot's confirmed LSN when it was taken. A PREPARE below it was not sent at its time.
    confirmed: Lsn,
    state: AssemblerState,
    streams: StreamedTransactions,
    /// Where the PREPARE ended that came of a transaction, and not what became of it, by xid.
    prepared: HashMap<u32, Lsn>,
    /// By number of shape: the first change that uses it came already.
    announced: Vec<bool>,
    /// The hashes of the Relation messages that a preview has seen.
    previewed: HashSet<u64>,
}

impl Assembler {
    /// An assembler that reads with this decoder, from a slot that is confirmed up to that LSN.
    pub fn new(decoder: Decoder, confirmed: Lsn) -> Self {
        Self {
            decoder,
            confirmed,
            state: AssemblerState::Idle,
            streams: StreamedTransactions::default(),
            prepared: HashMap::new(),
            announced: Vec::new(),
            previewed: HashSet::new(),
        }
    }

    /// Continues with a new reader of the slot, which sends unfinished transactions again. No link
    /// may be open. Table definitions keep their numbers.
    pub fn restart(&mut self, confirmed: Lsn, streaming: Streaming) {
        self.decoder.restart(streaming);
        self.confirmed = confirmed;
        self.state = AssemblerState::Idle;
        self.streams = StreamedTransactions::default();
    }

    /// Whether the next message stands between transactions, and outside of a stream block.
    pub fn is_idle(&self) -> bool {
        matches!(self.state, AssemblerState::Idle)
    }

    /// Takes the next message, which the walsender sent with WAL position `lsn`.
    pub fn push<'a>(&mut self, lsn: Lsn, bytes: &'a [u8]) -> Result<Events<'a>, Undecodable> {
        let message = self.decoder.decode(lsn, bytes)?;
        match message {
            Message::Insert { .. }
            | Message::Update { .. }
            | Message::Delete { .. }
            | Message::Truncate { .. }
            | Message::Logical {
                transactional: true,
                ..
            } => self.change(lsn, &message, bytes),
            Message::Logical {
                lsn: at,
                prefix,
                content,
                ..
            } => self.outside(lsn, at, prefix, content),
            Message::Relation(body) => self.described(lsn, body.oid, body.xid),
            Message::Type { .. } => Ok(Events::default()),
            Message::Begin {
                commit_lsn,
                commit_time_us,
                xid,
            } => self.begin(
                lsn,
                Begin {
                    kind: LinkKind::Transaction,
                    xid,
                    commit_lsn,
                    commit_time_us,
                    gid: None,
                    origin: None,
                },
            ),
            Message::Commit {
                commit_lsn,
                end_lsn,
                commit_time_us,
            } => self.commit(lsn, commit_lsn, end_lsn, commit_time_us),
            Message::Origin { commit_lsn, name } => self.origin(lsn, commit_lsn, name),
            Message::StreamStart { .. }
            | Message::StreamStop
            | Message::StreamCommit { .. }
            | Message::StreamAbort { .. } => self.streamed(lsn, &message),
            Message::BeginPrepare(_)
            | Message::Prepare(_)
            | Message::StreamPrepare(_)
            | Message::CommitPrepared { .. }
            | Message::RollbackPrepared { .. } => self.two_phase(lsn, &message),
        }
    }

    /// A change: handed on in an open transaction, kept in one that is not complete.
    #[inline]
    fn change<'a>(
        &mut self,
        lsn: Lsn,
        message: &Message<'a>,
        bytes: &'a [u8],
    ) -> Result<Events<'a>, Undecodable> {
        match self.state {
            AssemblerState::Begun(_) | AssemblerState::Open(_) => {}
            AssemblerState::Block(_) | AssemblerState::Late(_) => {
                return self.keep_message(lsn, message, bytes);
            }
            AssemblerState::Idle | AssemblerState::Prepared(_) => {
                return Err(Undecodable::OutOfOrder {
                    lsn,
                    kind: message.kind(),
                    state: "no transaction is open",
                });
            }
        }
        let Some(kind) = change_of(lsn, message, self.decoder.relations())? else {
            return Ok(Events::default());
        };
        let first = match &self.state {
            AssemblerState::Begun(begin) => {
                let begin = begin.clone();
                self.state = AssemblerState::Open(begin.clone());
                Some(Event::Begin(begin))
            }
            _ => None,
        };
        Ok(self.changed(lsn, first, kind))
    }

    /// The events of a change, with the shapes that it is the first to use.
    #[inline]
    fn changed<'a>(
        &mut self,
        lsn: Lsn,
        first: Option<Event<'a>>,
        kind: ChangeKind<'a>,
    ) -> Events<'a> {
        let mut relations = Vec::new();
        for relation in kind.relations() {
            if self.announce(relation) {
                relations.push(Arc::clone(relation));
            }
        }
        // They are taken from the end.
        relations.reverse();
        Events {
            first,
            relations,
            last: Some(Event::Change(Change { lsn, kind })),
        }
    }

    fn outside<'a>(
        &self,
        lsn: Lsn,
        at: Lsn,
        prefix: &'a str,
        content: &'a [u8],
    ) -> Result<Events<'a>, Undecodable> {
        const KIND: &str = "Message";
        self.idle(lsn, KIND)?;
        if at.is_invalid() {
            return Err(Undecodable::OutOfOrder {
                lsn,
                kind: KIND,
                state: "its own LSN is 0/0",
            });
        }
        Ok(Events::one(Event::Message(LogicalMessage {
            lsn: at,
            transactional: false,
            prefix,
            content,
        })))
    }

    fn idle(&self, lsn: Lsn, kind: &'static str) -> Result<(), Undecodable> {
        let state = match self.state {
            AssemblerState::Idle => return Ok(()),
            AssemblerState::Prepared(_) => "the commit of the prepared transaction is expected",
            _ => "a transaction is open",
        };
        Err(Undecodable::OutOfOrder { lsn, kind, state })
    }

    fn begin<'a>(&mut self, lsn: Lsn, begin: Begin) -> Result<Events<'a>, Undecodable> {
        self.idle(lsn, "Begin")?;
        self.state = AssemblerState::Begun(begin);
        Ok(Events::default())
    }

    fn origin<'a>(
        &mut self,
        lsn: Lsn,
        commit_lsn: Lsn,
        name: &str,
    ) -> Result<Events<'a>, Undecodable> {
        const KIND: &str = "Origin";
        let origin = match &mut self.state {
            AssemblerState::Begun(begin) => &mut begin.origin,
            AssemblerState::Late(late) => &mut late.begin.origin,
            AssemblerState::Block(xid) => &mut self.streams.get(lsn, KIND, *xid)?.origin,
            _ => {
                return Err(Undecodable::OutOfOrder {
                    lsn,
                    kind: KIND,
                    state: "it does not follow the begin of a transaction",
                });
            }
        };
        if origin.is_some() {
            return Err(Undecodable::OutOfOrder {
                lsn,
                kind: KIND,
                state: "it does not follow the begin of a transaction",
            });
        }
        *origin = Some(Origin {
            name: name.to_owned(),
            lsn: commit_lsn,
        });
        Ok(Events::default())
    }

    fn commit<'a>(
        &mut self,
        lsn: Lsn,
        commit_lsn: Lsn,
        end_lsn: Lsn,
        commit_time_us: i64,
    ) -> Result<Events<'a>, Undecodable> {
        let commit = Commit { end_lsn };
        let (begin, event) = match std::mem::replace(&mut self.state, AssemblerState::Idle) {
            AssemblerState::Begun(begin) if begin.gid.is_none() => (begin, Event::Empty(commit)),
            AssemblerState::Open(begin) if begin.gid.is_none() => (begin, Event::Commit(commit)),
            _ => {
                return Err(Undecodable::OutOfOrder {
                    lsn,
                    kind: "Commit",
                    state: "no transaction is open",
                });
            }
        };
        matches_begin(lsn, &begin, commit_lsn, end_lsn, commit_time_us)?;
        Ok(Events::one(event))
    }

    /// Whether this is the first use of the shape.
    fn announce(&mut self, relation: &Relation) -> bool {
        let index = relation.shape as usize;
        if self.announced.len() <= index {
            self.announced.resize(index + 1, false);
        }
        match self.announced.get_mut(index) {
            Some(announced) => !std::mem::replace(announced, true),
            None => true,
        }
    }
}

/// The change that a message is, under these relations; none where it is one of walbraid's own
/// tables.
#[inline]
fn change_of<'a>(
    lsn: Lsn,
    message: &Message<'a>,
    relations: &CurrentRelations,
) -> Result<Option<ChangeKind<'a>>, Undecodable> {
    let kind = message.kind();
    let named = |oid| relations.named(lsn, kind, oid).map(Arc::clone);
    let change = match *message {
        Message::Insert { relation, new, .. } => ChangeKind::Insert {
            relation: named(relation)?,
            new,
        },
        Message::Update {
            relation, old, new, ..
        } => ChangeKind::Update {
            relation: named(relation)?,
            old,
            new,
        },
        Message::Delete { relation, old, .. } => ChangeKind::Delete {
            relation: named(relation)?,
            old,
        },
        Message::Truncate {
            relations,
            cascade,
            restart_identity,
            ..
        } => {
            let mut relations: Vec<_> = relations.iter().map(named).collect::<Result<_, _>>()?;
            relations.retain(|relation| !relation.is_own());
            ChangeKind::Truncate {
                relations,
                cascade,
                restart_identity,
            }
        }
        Message::Logical {
            transactional: true,
            lsn: at,
            prefix,
            content,
            ..
        } => ChangeKind::Message(LogicalMessage {
            lsn: at,
            transactional: true,
            prefix,
            content,
        }),
        _ => {
            return Err(Undecodable::OutOfOrder {
                lsn,
                kind,
                state: "it is not a change within a transaction",
            });
        }
    };
    let is_own = !matches!(change, ChangeKind::Message(_))
        && change.relations().iter().all(|relation| relation.is_own());
    Ok((!is_own).then_some(change))
}

/// Begin and end of a transaction must say the same.
fn matches_begin(
    lsn: Lsn,
    begin: &Begin,
    commit_lsn: Lsn,
    end_lsn: Lsn,
    commit_time_us: i64,
) -> Result<(), Undecodable> {
    let field = if begin.commit_lsn != commit_lsn {
        "the commit LSN"
    } else if begin.commit_time_us != commit_time_us {
        "the commit time"
    } else if end_lsn <= commit_lsn {
        "the order of commit LSN and end LSN"
    } else {
        return Ok(());
    };
    Err(Undecodable::CommitMismatch {
        lsn,
        xid: begin.xid,
        field,
    })
}

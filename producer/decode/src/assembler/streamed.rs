//! Streamed transactions: blocks that come before it is known whether they hold.
//!
//! Owns the messages around blocks, and what is kept of those in them. Which of it a rollback takes
//! back is [`crate::assembler::streams`]'.

use std::collections::HashSet;

use walbraid_schemas::{LinkKind, Lsn, ddl};

use super::{Assembler, AssemblerState, two_phase};
use crate::assembler::event::{Begin, Commit, Event, Events, Keep, Sealed};
use crate::assembler::kept::Kept;
use crate::assembler::streams::StreamedTransaction;
use crate::decoder::relations::CurrentRelations;
use crate::error::Undecodable;
use crate::pgoutput::message::{Framing, Message};

/// Messages in a block carry the xid of their subtransaction.
const IN_STREAM: Framing = Framing {
    in_stream: true,
    parallel: false,
};

impl Assembler {
    pub(super) fn streamed<'a>(
        &mut self,
        lsn: Lsn,
        message: &Message<'_>,
    ) -> Result<Events<'a>, Undecodable> {
        let kind = message.kind();
        match *message {
            Message::StreamStart { xid, first_segment } => {
                self.idle(lsn, kind)?;
                self.streams.start(lsn, xid, first_segment)?;
                self.state = AssemblerState::Block(xid);
                Ok(Events::default())
            }
            Message::StreamStop => {
                // The decoder knows that a block is open.
                self.state = AssemblerState::Idle;
                Ok(Events::default())
            }
            Message::StreamAbort { xid, subxid, .. } => {
                self.idle(lsn, kind)?;
                let event = match xid == subxid {
                    true => self.streams.forget(xid).then_some(Event::Drop { xid }),
                    false => self
                        .streams
                        .cut(xid, subxid)
                        .map(|length| Event::Cut { xid, length }),
                };
                Ok(event.map_or_else(Events::default, Events::one))
            }
            Message::StreamCommit {
                xid,
                commit_lsn,
                end_lsn,
                commit_time_us,
            } => {
                self.idle(lsn, kind)?;
                let stream = self.streams.end(lsn, kind, xid)?;
                let begin = Begin {
                    kind: LinkKind::Transaction,
                    xid,
                    commit_lsn,
                    commit_time_us,
                    gid: None,
                    origin: None,
                };
                ends_behind_its_start(lsn, xid, commit_lsn, end_lsn)?;
                Ok(Events::one(sealed(stream, begin, end_lsn)))
            }
            _ => Ok(Events::default()),
        }
    }

    /// A change of a transaction that is not complete.
    pub(super) fn keep_message<'a>(
        &mut self,
        lsn: Lsn,
        message: &Message<'_>,
        bytes: &'a [u8],
    ) -> Result<Events<'a>, Undecodable> {
        // The capture's messages name their subtransaction (see `assign_message`).
        if let (Message::Logical { prefix, .. }, &AssemblerState::Block(xid)) =
            (message, &self.state)
            && *prefix != ddl::PREFIX
        {
            let stream = self.streams.get(lsn, message.kind(), xid)?;
            stream.doubts.has_message = true;
        }
        self.keep(
            lsn,
            message.kind(),
            subtransaction(message),
            Kept::Message { lsn, bytes },
        )
    }

    /// A relation was described; a transaction that is not complete needs it when it is read again.
    pub(super) fn described<'a>(
        &mut self,
        lsn: Lsn,
        oid: u32,
        subxid: Option<u32>,
    ) -> Result<Events<'a>, Undecodable> {
        const KIND: &str = "Relation";
        if !matches!(
            self.state,
            AssemblerState::Block(_) | AssemblerState::Late(_)
        ) {
            return Ok(Events::default());
        }
        let shape = self.decoder.relations().named(lsn, KIND, oid)?.shape;
        self.keep(lsn, KIND, subxid, Kept::Shape(shape))
    }

    fn keep<'a>(
        &mut self,
        lsn: Lsn,
        kind: &'static str,
        subxid: Option<u32>,
        kept: Kept<'a>,
    ) -> Result<Events<'a>, Undecodable> {
        let xid = match &self.state {
            AssemblerState::Late(late) => late.begin.xid,
            AssemblerState::Block(xid) => {
                let stream = self.streams.get(lsn, kind, *xid)?;
                stream.keep(subxid.unwrap_or(*xid), kept.size_bytes());
                *xid
            }
            _ => {
                return Err(Undecodable::OutOfOrder {
                    lsn,
                    kind,
                    state: "no transaction is open",
                });
            }
        };
        Ok(Events::one(Event::Keep(Keep { xid, kept })))
    }

    /// PREPARE of a streamed transaction.
    pub(super) fn stream_prepare<'a>(
        &mut self,
        lsn: Lsn,
        begin: Begin,
        end_lsn: Lsn,
    ) -> Result<Events<'a>, Undecodable> {
        const KIND: &str = "Stream Prepare";
        self.idle(lsn, KIND)?;
        let stream = self.streams.end(lsn, KIND, begin.xid)?;
        ends_behind_its_start(lsn, begin.xid, begin.commit_lsn, end_lsn)?;
        if begin.commit_lsn < self.confirmed {
            self.state = AssemblerState::Prepared(two_phase::LatePrepare {
                subtransactions: stream.subtransactions(begin.xid),
                doubts: stream.doubts,
                begin: Begin {
                    origin: stream.origin,
                    ..begin
                },
                relations: CurrentRelations::default(),
                framing: IN_STREAM,
            });
            return Ok(Events::default());
        }
        self.prepared.insert(begin.xid, end_lsn);
        Ok(Events::one(sealed(stream, begin, end_lsn)))
    }
}

fn sealed<'a>(stream: StreamedTransaction, begin: Begin, end_lsn: Lsn) -> Event<'a> {
    Event::Sealed(Box::new(Sealed {
        xid: begin.xid,
        subtransactions: stream.subtransactions(begin.xid),
        rolled_back: HashSet::new(),
        doubts: stream.doubts,
        begin: Begin {
            origin: stream.origin,
            ..begin
        },
        end: Commit { end_lsn },
        relations: CurrentRelations::default(),
        framing: IN_STREAM,
        begun: false,
    }))
}

fn ends_behind_its_start(
    lsn: Lsn,
    xid: u32,
    commit_lsn: Lsn,
    end_lsn: Lsn,
) -> Result<(), Undecodable> {
    if end_lsn > commit_lsn {
        return Ok(());
    }
    let field = "the order of commit LSN and end LSN";
    Err(Undecodable::CommitMismatch { lsn, xid, field })
}

pub(super) fn subtransaction(message: &Message<'_>) -> Option<u32> {
    match *message {
        Message::Insert { xid, .. }
        | Message::Update { xid, .. }
        | Message::Delete { xid, .. }
        | Message::Truncate { xid, .. }
        | Message::Logical { xid, .. } => xid,
        _ => None,
    }
}

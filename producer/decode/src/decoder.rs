//! Decodes the messages of one replication stream, in order.
//!
//! The decoder holds the state that the protocol requires of a reader: the relations, the type
//! names, and whether a stream block is open, which changes the format of messages. Transactions
//! belong to [`crate::assembler`].
//!
//! A decoder serves one START_REPLICATION. After a reconnect the walsender describes every relation
//! again, and the caller restarts the decoder or creates a new one.
//!
//! Invariants:
//!
//! - An accepted row message refers to a described relation and has the same number of columns.
//! - A message that belongs to an option that was not requested is rejected with a specific error.
//! - Nothing is read after the first error, because later messages may depend on the rejected one.
//!
//! Rows in a stream block pass unchecked. The server describes relations separately for each
//! streamed transaction, and the rows are checked against those descriptions when they are read
//! back. A description in a block also applies to ordinary transactions, because the server
//! considers it sent once the block's transaction commits. If it is out of date, because another
//! transaction changed the catalog or the block's own change was rolled back, the server describes
//! the relation again before the next row. The newest description is therefore valid, wherever it
//! arrived.

pub mod relation;
pub mod relations;
pub mod type_names;

use std::sync::Arc;

use walbraid_schemas::Lsn;

use crate::decoder::relation::{Relation, table};
use crate::decoder::relations::{CurrentRelations, ShapeHistory};
use crate::decoder::type_names::TypeNames;
use crate::error::Undecodable;
use crate::pgoutput::message::{Framing, Message, RelationBody};

/// The options of START_REPLICATION that change what comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// `proto_version`, 1 to 4.
    pub version: u8,
    /// `streaming`.
    pub streaming: Streaming,
    /// `two_phase`.
    pub two_phase: bool,
}

/// `streaming`: whether large transactions come before their commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Streaming {
    /// They do not.
    Off,
    /// They come in blocks.
    On,
    /// They do, and an abort says where and when.
    Parallel,
}

/// Reads the messages of one replication stream.
#[derive(Debug)]
pub struct Decoder {
    protocol: Protocol,
    in_stream: bool,
    relations: CurrentRelations,
    shapes: ShapeHistory,
    types: TypeNames,
}

impl Decoder {
    /// A decoder for a stream that was started with these options.
    pub fn new(protocol: Protocol) -> Self {
        Self {
            protocol,
            in_stream: false,
            relations: CurrentRelations::default(),
            shapes: ShapeHistory::default(),
            types: TypeNames::default(),
        }
    }

    pub(crate) fn restart(&mut self, streaming: Streaming) {
        self.protocol.streaming = streaming;
        self.in_stream = false;
        self.relations = CurrentRelations::default();
    }

    /// Reads the next message, which the walsender sent with WAL position `lsn`.
    pub fn decode<'a>(&mut self, lsn: Lsn, bytes: &'a [u8]) -> Result<Message<'a>, Undecodable> {
        let framing = Framing {
            in_stream: self.in_stream,
            parallel: self.protocol.streaming == Streaming::Parallel,
        };
        let message = Message::parse(bytes, framing).map_err(|malformed| {
            let tag = bytes.first().copied().unwrap_or(0);
            Undecodable::Malformed {
                lsn,
                tag,
                malformed,
            }
        })?;
        self.remember(lsn, &message)?;
        Ok(message)
    }

    /// The present shape of a relation, by its oid.
    pub fn relation(&self, oid: u32) -> Option<&Arc<Relation>> {
        self.relations.get(oid)
    }

    /// The present shapes of all relations.
    pub(crate) fn relations(&self) -> &CurrentRelations {
        &self.relations
    }

    pub(crate) fn types(&self) -> &TypeNames {
        &self.types
    }

    /// A shape by its number.
    pub(crate) fn shape(&self, number: u32) -> Option<&Arc<Relation>> {
        self.shapes.get(number)
    }

    fn remember(&mut self, lsn: Lsn, message: &Message<'_>) -> Result<(), Undecodable> {
        let kind = message.kind();
        match *message {
            Message::Insert { .. }
            | Message::Update { .. }
            | Message::Delete { .. }
            | Message::Truncate { .. } => match self.in_stream {
                true => Ok(()),
                false => self.relations.check(lsn, message),
            },
            Message::Relation(body) => self.describe(lsn, &body),
            Message::Type {
                oid, schema, name, ..
            } => {
                self.types.insert(oid, schema, name);
                Ok(())
            }
            Message::Origin { .. } | Message::Logical { .. } => Ok(()),
            Message::StreamStop if self.in_stream => {
                self.in_stream = false;
                Ok(())
            }
            Message::StreamStop => {
                self.asked_for(lsn, message)?;
                Err(Undecodable::OutOfOrder {
                    lsn,
                    kind,
                    state: "no stream block is open",
                })
            }
            _ if self.in_stream => Err(Undecodable::OutOfOrder {
                lsn,
                kind,
                state: "a stream block is open",
            }),
            Message::Begin { .. } | Message::Commit { .. } => Ok(()),
            Message::StreamStart { .. } => {
                self.asked_for(lsn, message)?;
                self.in_stream = true;
                Ok(())
            }
            Message::StreamCommit { .. }
            | Message::StreamAbort { .. }
            | Message::StreamPrepare(_)
            | Message::BeginPrepare(_)
            | Message::Prepare(_)
            | Message::CommitPrepared { .. }
            | Message::RollbackPrepared { .. } => self.asked_for(lsn, message),
        }
    }

    /// Refuses streamed and two-phase messages where their option, or a protocol version that has
    /// them, was not asked for. But for a Stream Abort: 18 sends one whatever was asked for, of a
    /// transaction that it found rolled back when memory was short, and it takes back nothing.
    fn asked_for(&self, lsn: Lsn, message: &Message<'_>) -> Result<(), Undecodable> {
        let kind = message.kind();
        let refuse = |option| Err(Undecodable::NotAskedFor { lsn, kind, option });
        let streaming = self.protocol.streaming != Streaming::Off && self.protocol.version >= 2;
        let two_phase = self.protocol.two_phase && self.protocol.version >= 3;
        match message {
            Message::StreamStart { .. }
            | Message::StreamStop
            | Message::StreamCommit { .. }
            | Message::StreamPrepare(_)
                if !streaming =>
            {
                refuse("streaming")
            }
            Message::BeginPrepare(_)
            | Message::Prepare(_)
            | Message::StreamPrepare(_)
            | Message::CommitPrepared { .. }
            | Message::RollbackPrepared { .. }
                if !two_phase =>
            {
                refuse("two_phase")
            }
            _ => Ok(()),
        }
    }

    /// Keeps the shape of a relation; one that is described again as it was stays the same shape.
    fn describe(&mut self, lsn: Lsn, body: &RelationBody<'_>) -> Result<(), Undecodable> {
        let table = table(lsn, body, &self.types)?;
        self.relations.set(self.shapes.of(body.oid, table));
        Ok(())
    }
}

//! From the bytes of pgoutput to the parts of the log.
//!
//! The crate is pure: bytes in, events and parts out. It knows no socket, no clock and no Kafka.
//! Four layers stand on each other, and each can be used alone:
//!
//! 1. [`message`]: one pgoutput message, parsed from bytes and built into bytes. Total: a message
//!    is consumed to its last byte, or refused with its kind, the field and the LSN.
//! 2. [`decoder`]: messages in the order in which one walsender sends them; keeps what the
//!    protocol makes a reader keep (relations, type names, whether a stream block is open).
//! 3. [`assembler`]: messages to events of whole transactions, without holding a transaction in
//!    memory: begin, changes, commit. Where changes come before it is known that they hold, it says
//!    what of them the caller has to keep ([`kept`]), and takes it back when it is.
//! 4. [`encoder`]: events to [`walbraid_schemas::Part`]s that fit into records of a given size.
//!
//! For a stream with several lanes, [`route`] assigns those parts to lanes.
//!
//! What is refused is refused by name ([`error::Undecodable`]); nothing is ever skipped, because a
//! message that was skipped is a row that is missing on the subscriber. Only walbraid's own tables,
//! in the schema `walbraid` of a publisher that is a subscriber too, stay where they are.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod assembler;
mod compat;
pub mod decoder;
pub mod encoder;
pub mod error;
mod pgoutput;
pub mod route;

pub use assembler::Assembler;
pub use assembler::event::{
    Begin, Change, ChangeKind, Commit, Event, Events, Keep, LogicalMessage, Sealed, Settled,
};
pub use assembler::kept::Kept;
pub use compat::*;
pub use decoder::relation::Relation;
pub use decoder::{Decoder, Protocol, Streaming};
pub use encoder::{Encoder, LinkPart};
pub use error::Undecodable;
pub use pgoutput::message::Message;
pub use pgoutput::tuple::{Datum, OldTuple, Tuple};

//! The formats of table copies, specified in `docs/reference/formats.md`.
//!
//! The control topic holds [`Message`]s, which every process folds into the same [`Ledger`]. The
//! snapshot topic holds the rows as [`Chunk`]s. Neither is part of the chain.

pub mod binary;
mod chunk;
mod json;
mod ledger;
mod message;
pub mod settings;

pub use chunk::{Chunk, ChunkHeader, Joiner, PieceKey};
pub use ledger::{Entry, Ledger};
pub use message::{CopyFailure, FailureKind, Id, Manifest, Message, TableCopy};

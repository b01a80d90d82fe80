//! Stores prepared transactions until they are committed or rolled back.

pub mod pending;
pub mod piece;
mod query;
#[warn(missing_docs)]
pub mod recovery;
pub mod statements;
pub mod store;

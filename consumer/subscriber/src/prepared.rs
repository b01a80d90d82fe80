//! Stores prepared transactions until they are committed or rolled back.

pub mod pending;
mod query;
pub mod recovery;
pub mod statements;
pub mod store;

//! Stores prepared transactions until they are committed or rolled back.

mod query;
pub(crate) mod recovery;
pub(crate) mod statements;
pub(crate) mod store;

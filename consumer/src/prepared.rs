//! Stores prepared transactions until they are committed or rolled back.

pub(crate) mod recovery;
pub(crate) mod store;

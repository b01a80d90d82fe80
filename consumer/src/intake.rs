//! Maps fetched records to the subscriber's tables.

mod index_watch;
pub(crate) mod mapper;
pub(crate) mod relation_cache;
mod skipped;

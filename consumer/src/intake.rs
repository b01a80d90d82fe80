//! Maps fetched records to the subscriber's tables.

pub(crate) mod mapper;
pub(crate) mod narrowing;
pub(crate) mod relation_cache;
mod skipped;

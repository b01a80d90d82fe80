//! Maps fetched records to the subscriber's tables.

pub(crate) mod mapper;
mod narrowing;
pub(crate) mod relation_cache;
mod skipped;

//! Maps fetched records to the subscriber's tables.

pub(crate) mod admission;
pub(crate) mod catalog_session;
pub(crate) mod catalog_watcher;
pub(crate) mod ddl_intake;
mod index_watch;
pub(crate) mod mapper;
mod mark_writer;
pub(crate) mod prepared_reader;
mod relation_cache;
pub(crate) mod schema_guard;
pub(crate) mod sequence_writer;
mod skipped;

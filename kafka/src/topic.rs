//! Requests about a topic: its existence, offsets and ACLs, and the schema copies in it.

mod access;
mod existence;
mod schema_scan;

pub use access::{may_join, may_write};
pub use existence::{RECHECK_DELAY, UnknownTopicCount, find_twice, watermarks};
pub use schema_scan::SchemaScan;

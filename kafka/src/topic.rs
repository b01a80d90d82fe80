//! Requests about a topic: whether it exists, its offsets, and the schema copies in it.

mod existence;
mod schema_scan;

pub use existence::{RECHECK_DELAY, UnknownTopicCount, find_twice, watermarks};
pub use schema_scan::SchemaScan;

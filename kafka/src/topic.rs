//! Requests about a topic: its creation, existence, offsets and ACLs, and the records in it.

mod access;
mod creation;
mod existence;
mod ids;
mod presence;
mod reader;
mod schema_scan;
mod unreadable;
mod version;

pub use access::{may_join, may_write};
pub use creation::{TopicRefusal, create, create_all, create_with_optional};
pub use existence::{RECHECK_DELAY, UnknownTopicCount, find_twice, watermarks};
pub use ids::{describe_all, find_ids};
#[doc(hidden)]
pub use presence::{TopicLayout, TopicResponse, await_propagation, delete, fetch_layout};
#[doc(hidden)]
pub use reader::{RangeReader, ReadError, WHOLE_PARTITION};
pub use schema_scan::SchemaScan;
pub use unreadable::UnreadableBatch;
#[doc(hidden)]
pub use version::check_version;

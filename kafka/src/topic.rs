//! Requests about a topic: its creation, existence, offsets and ACLs, and the records in it.

mod access;
mod availability;
mod config;
mod creation;
mod durability;
mod existence;
mod ids;
mod presence;
mod reader;
mod schema_scan;
mod spec;
mod unreadable;
mod version;

pub use access::{may_join, may_write};
pub use availability::{TopicAvailability, TopicInspector};
pub use config::TopicConfig;
pub use creation::{TopicRefusal, create, normalize_refusal};
pub use durability::TopicDurability;
pub use existence::{RECHECK_DELAY, UnknownTopicCount, find_twice, watermarks};
pub use ids::{describe_all, find_ids};
pub use presence::{TopicResponse, await_propagation, delete, fetch_layout};
pub use reader::{RangeReader, ReadError, WHOLE_PARTITION, ends_fetching};
pub use schema_scan::SchemaScan;
pub(crate) use spec::SIDE_MESSAGE_BYTES_MAX;
pub use spec::{TopicSettings, TopicSpec};
pub(crate) use unreadable::explain_unreadable_batch;
pub use unreadable::report_unreadable_batch;
pub use version::check_version;

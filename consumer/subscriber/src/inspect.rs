//! Read-only checks of the subscriber, for `check`, `setup` and the start of a consumer.
//!
//! The table checks run the consumer's own catalog reader and mapping, so they predict what the
//! consumer will do. Sessions must have `search_path` set to `pg_catalog`.

mod access;
pub mod conflicts;
mod definition;
mod indexes;
mod published;
mod published_outline;
pub mod replicated_sequences;
pub mod sequences;
pub mod server;
pub mod tables;
pub mod trust;

pub use published::Published;
pub use published_outline::PublishedOutline;
pub use walbraid_apply::mapping::{Narrowing, OBJECT_REFERENCE_HINT, ValueType};

//! Writes records under a claim and tracks what Kafka has acknowledged.

pub(crate) mod confirm;
pub(crate) mod heartbeat;
pub(crate) mod lane_writer;
pub(crate) mod progress;
pub(crate) mod schema_copies;
mod slow_link;

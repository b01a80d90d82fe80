//! Writes a stream's changes to one Kafka topic per table, in Debezium's format.
//!
//! The exporter reads the stream's topics like a subscriber, and needs no database. It commits the
//! events and its position in one Kafka transaction. `walbraid-debezium` encodes the events.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod config;
mod copies;
mod encoders;
mod listing;
mod metrics;
mod pipeline;
mod prepared;
mod producer;
mod read_back;
mod session;
mod state;
mod state_topic;
mod table_topics;
mod takeover;
mod topics;
mod writer;

pub use admin::{
    ExportStatus, ExportWatch, ExportedTable, check_transactions, create_export, send_requests,
};
pub use config::ExportConfig;
pub use listing::{MARK_HINT, check_topic_names};
pub use pipeline::run;
pub use state::{ExportRequest, ExportStop};

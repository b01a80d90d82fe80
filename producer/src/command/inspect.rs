//! Inspection of the publisher, the topic and the registry, for administrative commands.

pub use super::catalog::{
    file_nodes, prepared_transactions, published_tables, slot_has_changes, wal_position,
};
pub use super::check::{kafka_findings, publisher_findings, spool_finding};
pub use super::sample::Sample;
pub use crate::log::notice::read_remedy;
pub use crate::source::catch_up::file_limit::file_limit_finding;
pub use crate::source::committed::committed_lsn;
pub use crate::source::heartbeat_request::request_heartbeat;
pub use crate::source::lag::read_watermark;

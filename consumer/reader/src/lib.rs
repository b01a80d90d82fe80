//! Reads a stream's transactions from Kafka, for the consumer, the export and `walbraid tail`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod error;
pub mod log;

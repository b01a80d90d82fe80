//! Reads a stream's transactions from Kafka, for the consumer, the export and `walbraid tail`.
//!
//! This crate is internal: its paths can change in any release. Use those of `walbraid-consumer`.

#![cfg_attr(test, allow(clippy::unwrap_used))]
// Most items are public only to the other crates of the workspace.
#![allow(missing_docs, rustdoc::private_intra_doc_links)]

pub mod config;
pub mod error;
pub mod log;
pub mod metrics;

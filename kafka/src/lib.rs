//! Kafka and schema registry clients shared by the producer, the consumer and the CLI.
//!
//! This crate configures and authenticates clients and classifies their errors. The caller decides
//! whether to retry or to stop.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod auth;
pub mod client;
pub mod error;
mod http;
pub mod registry;
pub mod table_sync;
pub mod topic;

pub use error::Error;

//! Applies a stream's transactions from Kafka to the subscriber.
//!
//! This crate does the I/O for `walbraid-apply`, which makes the decisions. It reads Kafka, the
//! registry and the subscriber's catalog, runs target transactions, and reports the results.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod ddl;
mod intake;
mod lane;
pub mod pipeline;
pub mod table_sync;
mod worker;

pub use pipeline::run;
/// Keeps prepared transactions for other targets. This is the only stable Rust interface.
#[doc(inline)]
pub use walbraid_subscriber::prepared::recovery;

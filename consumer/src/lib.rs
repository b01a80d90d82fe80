//! Applies a stream's transactions from Kafka to the subscriber.
//!
//! This crate does the I/O for `walbraid-apply`, which makes the decisions. It reads Kafka, the
//! registry and the subscriber's catalog, runs target transactions, and reports the results.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod compat;
pub mod config;
pub mod conflicts;
mod control;
pub mod ddl;
mod diagnostics;
mod error;
pub mod hold;
pub mod inspect;
mod intake;
mod lane;
mod log;
pub mod metrics;
mod out_of_sync;
pub mod pipeline;
mod prepared;
mod sequences;
mod subscriber;
pub mod table_sync;
mod worker;

pub use compat::*;
pub use config::{Config, Options};
pub use control::fan_out;
pub use control::queries;
pub use log::transactions;
pub use pipeline::{run, run_with, run_with_options};

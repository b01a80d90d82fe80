//! The producer: from a publisher's slot into a lane of the log.
//!
//! Owns everything between the walsender's connection and Kafka's acknowledgement: the slot, the
//! claim, the place in the log, decoding (in `walbraid-decode`), publishing, and what is confirmed
//! to the publisher. Does not know the consumer or the subscriber.
//!
//! The promise it keeps: nothing is confirmed to the publisher before Kafka has acknowledged it on
//! all in-sync replicas, and nothing is written to the log twice, out of order or with a hole, that
//! a reader of the chain would take for good.
//!
//! [`run`] is the producer; the other functions are what `setup`, `check`, `status` and `teardown`
//! ask of its side.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod claim;
mod compat;
pub mod config;
mod error;
pub mod finding;
mod hints;
mod log;
mod metrics;
mod pipeline;
mod retry;
mod snapshot;
mod source;
mod stream;
mod writer;

pub use admin::inspect;
pub use admin::join;
pub use admin::setup::{
    drop_subjects, first_heartbeat, first_heartbeat_with_options, log_start, reach_registry,
};
pub use compat::*;
pub use config::{Config, Options};
pub use finding::{Concern, Finding, Standing};
pub use pipeline::{run, run_with_options};
pub use source::failover::{enable_failover, failover_findings};
pub use source::inventory::take_inventory;

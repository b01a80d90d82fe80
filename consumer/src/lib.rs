//! Carries a lane's transactions from Kafka to the subscriber.
//!
//! The shell around `walbraid-apply`: it reads Kafka, the registry and the subscriber's catalogue,
//! runs target transactions, and reports back. The engine decides, the shell does.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod compat;
pub mod config;
mod control;
mod error;
pub mod inspect;
mod intake;
mod lane;
mod loader;
mod log;
pub mod metrics;
pub mod pipeline;
mod prepared;
mod subscriber;
mod worker;

pub use compat::*;
pub use config::{Config, Options};
pub use control::conflicts;
pub use control::fan_out;
pub use control::hold;
pub use control::marks;
pub use control::queries;
pub use control::recovery as stream_recovery;
pub use control::table_sync;
pub use pipeline::{run, run_with, run_with_options};

//! Decides which statements apply a lane's records on the subscriber, and when they commit.
//!
//! This crate is pure: it has no socket, clock or randomness. `walbraid-consumer` reads Kafka,
//! talks to the subscriber, and reports the results.
//!
//! - **The engine** ([`engine::Engine`]) groups records into units, assigns them to workers and
//!   orders their commits. It decides which errors are final (`retry_rule`) and which offset may be
//!   committed (`frontier`).
//! - **The statements** (`statement`) turn one change into SQL text and parameters, through the
//!   mapping ([`mapping`]) of the publisher's table to the subscriber's relation (`relation`).
//!
//! A [`worker`] connects the two: it receives units, and gets the statement for each change from
//! `binding::Builder`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod change;
pub mod dependency;
pub mod engine;
pub mod keyplan;
pub mod mapping;
pub mod protocol;
pub mod resolution;
pub mod schedule;
pub mod sql;
pub mod table;
pub mod text;
pub mod transaction;
pub mod worker;

pub use change::copy_filter::CopyFilter;
pub use transaction::parked::park as park_changes;
pub use transaction::parked::{Parked, unpack as unpack_parked};

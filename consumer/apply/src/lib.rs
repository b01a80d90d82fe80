//! From the records of a lane to what to run on the subscriber, and when to commit it.
//!
//! This crate is pure: events in, actions out. It knows no socket, no clock and no randomness; the
//! shell (`walbraid-consumer`) reads Kafka, talks to the subscriber, and reports back.
//!
//! Two halves:
//!
//! - **The engine** ([`engine::Engine`]) turns records into units, decides which worker runs what,
//!   in which order target transactions commit, what is a fact and what only a bad moment
//!   ([`rule`]), and which offset may be committed ([`frontier`]).
//! - **The statements** ([`statement`]) turn one change into SQL text and parameters, through the
//!   mapping ([`mapping`]) of the publisher's table to the subscriber's relation ([`relation`]).
//!
//! A [`worker`] holds both ends together: it is handed units, and asks [`binding::Builder`] for
//! each change's statement.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod change;
mod compat;
mod dependency;
pub mod engine;
mod keyplan;
pub mod mapping;
mod old_values;
mod protocol;
pub mod resolution;
mod schedule;
mod sql;
mod table;
mod text;
mod transaction;
pub mod worker;

pub use change::copy_filter::CopyFilter;
pub use compat::*;
pub use transaction::parked::{Parked, unpack as unpack_parked};
pub use worker::replay::ReplayStatements;

//! The configuration, and the logic of the administrative commands.
//!
//! Nothing here prints. A command returns its result, and reports its steps to an
//! [`Operator`](operator::Operator).
//!
//! This crate is internal: its paths can change in any release. Use the `walbraid` command.

#![cfg_attr(test, allow(clippy::unwrap_used))]
// Items are public only to the `walbraid` crate.
#![allow(missing_docs, rustdoc::private_intra_doc_links)]

pub mod command;
pub mod config;
pub mod copies;
pub mod export;
mod extensions;
pub mod kafka_needs;
pub mod lifecycle;
pub mod operator;
pub mod options;
mod pending_clone;
pub mod published;
pub mod publisher;
mod recovery;
pub mod schema;
mod script;
pub mod session;
mod shell;
pub mod signals;
pub mod startup;
mod stream_slot;
mod stream_state;
pub mod subscriber;
pub mod text;
mod write_gate;
pub mod write_watch;

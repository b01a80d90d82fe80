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
mod extensions;
pub mod operator;
pub mod options;
pub mod published;
pub mod publisher;
pub mod schema;
mod script;
pub mod session;
mod shell;
pub mod signals;
pub mod startup;
pub mod stream;
mod stream_slot;
pub mod subscriber;
pub mod text;
mod write_gate;
pub mod write_watch;

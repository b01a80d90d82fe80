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
pub mod operator;
pub mod schema;
pub mod servers;
pub mod stream;
pub mod text;

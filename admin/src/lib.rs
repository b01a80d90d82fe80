//! The configuration, and the logic of the administrative commands.
//!
//! Nothing here prints. A command returns its result, and reports its steps to an
//! [`Operator`](operator::Operator).
//!
//! This crate is internal: its paths can change in any release. Use the `walbraid` command.

#![cfg_attr(test, allow(clippy::unwrap_used))]
// Items are public only to the `walbraid` crate.
#![allow(missing_docs, rustdoc::private_intra_doc_links)]

pub mod check;
pub mod config;
pub mod copies;
pub mod cutover;
pub mod ddl;
pub mod doctor;
pub mod drift;
pub mod export;
mod extensions;
pub mod init;
pub mod kafka_needs;
pub mod lifecycle;
pub mod operator;
pub mod options;
mod pending_clone;
pub mod promote;
pub mod published;
pub mod publisher;
mod recovery;
pub mod resync;
pub mod schema;
pub mod schema_diff;
pub mod schema_map;
mod script;
pub mod session;
pub mod setup;
mod shell;
pub mod signals;
pub mod startup;
pub mod status;
mod stream_slot;
mod stream_state;
pub mod subscriber;
pub mod teardown;
pub mod text;
pub mod verify;
pub mod wait;
mod write_gate;
pub mod write_watch;
mod writers;

//! The connection against real servers.
//!
//! The servers, roles and certificates are those of `walbraid_tests::stack`. Nothing is skipped.
//! What a server's version does not have is a case of its own in each test, not a reason to pass.
#![allow(clippy::unwrap_used)]

mod authentication;
mod bursts;
mod copies;
mod large;
mod listing;
mod replication;
mod server;
mod session;
mod slots;
mod source;
mod sql;
mod tls;

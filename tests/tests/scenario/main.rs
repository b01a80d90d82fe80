//! Scenarios: the built binary carries what a user does, on real servers.
//!
//! Each test has a place of its own on the shared stack, so all of them run side by side.
//!
//! Each module except `case` is a feature, and has the name that the product's source uses for it.
//! `bin/test --changed` selects a feature's tests by that name.

#![allow(clippy::unwrap_used)]

mod apply;
mod backups;
mod case;
mod check;
mod clone;
mod commands;
mod conflicts;
mod cutover;
mod ddl;
mod debezium;
mod demo;
mod exclusions;
mod export;
mod history;
mod init;
mod lanes;
mod log;
mod marks;
mod promote;
mod recipes;
mod recovery;
mod schema_diff;
mod schema_map;
mod sequences;
mod setup;
mod source;
mod standby;
mod status;
mod table_sync;
mod teardown;
mod tutorials;
mod verify;

//! Faults: processes, servers and networks that fail while the pipeline runs.
//!
//! Tests that stop servers use the stack that is held by one test at a time; the others have a
//! place on the shared stack, like scenarios.

#![allow(clippy::unwrap_used)]

mod catch_up;
mod connections;
mod hosted_registry;
mod kafka;
mod large;
mod limits;
mod network;
mod processes;
mod promotion;
mod publisher;
mod registry;
mod restored;
mod secured_kafka;
mod sequences;
mod settings;
mod standby;
mod stops;
mod streamed;
mod subscriber;
mod table_sync;
mod topic;
mod twophase;
mod unreadable_batch;
mod without_origins;
mod zombies;

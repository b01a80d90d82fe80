//! Faults: processes, servers and networks that fail while the pipeline runs.
//!
//! Tests that stop servers use the stack that is held by one test at a time; the others have a
//! place on the shared stack, like scenarios.

#![allow(clippy::unwrap_used)]

mod batches;
mod catch_up;
mod connections;
mod failover_slot;
mod hosted_registry;
mod hosts;
mod kafka;
mod kubernetes;
mod large;
mod limits;
mod mapper_poll;
mod network;
mod processes;
mod promotion;
mod publisher;
mod registry;
mod restored;
mod secured_kafka;
mod sequences;
mod settings;
mod site;
mod stalls;
mod standby;
mod stops;
mod streamed;
mod subscriber;
mod table_sync;
mod topic;
mod twophase;
mod unreadable_batch;
mod without_origins;
mod without_registry;
mod zombies;

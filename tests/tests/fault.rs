//! Faults: processes, servers and networks that fail while the pipeline runs.
//!
//! Tests that stop servers use the stack that is held by one test at a time; the others have a
//! place on the shared stack, like scenarios.

#![allow(clippy::unwrap_used)]

#[path = "fault/connections.rs"]
mod connections;
#[path = "fault/hosted_registry.rs"]
mod hosted_registry;
#[path = "fault/kafka.rs"]
mod kafka;
#[path = "fault/large.rs"]
mod large;
#[path = "fault/limits.rs"]
mod limits;
#[path = "fault/network.rs"]
mod network;
#[path = "fault/processes.rs"]
mod processes;
#[path = "fault/publisher.rs"]
mod publisher;
#[path = "fault/registry.rs"]
mod registry;
#[path = "fault/restored.rs"]
mod restored;
#[path = "fault/secured_kafka.rs"]
mod secured_kafka;
#[path = "fault/settings.rs"]
mod settings;
#[path = "fault/standby.rs"]
mod standby;
#[path = "fault/stops.rs"]
mod stops;
#[path = "fault/streamed.rs"]
mod streamed;
#[path = "fault/subscriber.rs"]
mod subscriber;
#[path = "fault/table_sync.rs"]
mod table_sync;
#[path = "fault/topic.rs"]
mod topic;
#[path = "fault/twophase.rs"]
mod twophase;
#[path = "fault/without_origins.rs"]
mod without_origins;
#[path = "fault/zombies.rs"]
mod zombies;

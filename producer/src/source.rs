//! The publisher: server facts, publications, the slot and replication feedback.

pub(crate) mod catch_up;
pub(crate) mod committed;
pub(crate) mod connect;
pub(crate) mod ddl;
mod decoding_memory;
pub mod facts;
pub(crate) mod failover;
pub(crate) mod feedback;
pub(crate) mod heartbeat_request;
pub(crate) mod inventory;
pub(crate) mod keys;
pub(crate) mod lag;
pub(crate) mod message;
mod poll_monitor;
pub mod publication;
pub(crate) mod rolled_back;
pub(crate) mod sequences;
pub mod slot;
pub(crate) mod slot_reader;
pub(crate) mod standby;
pub mod standby_server;
pub(crate) mod table_facts;
pub(crate) mod two_phase;
pub(crate) mod walsender;

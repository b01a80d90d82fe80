//! The publisher: server facts, publications, the slot and replication feedback.

pub mod catch_up;
pub mod committed;
pub mod connect;
pub mod ddl;
pub(crate) mod decoding_memory;
pub mod facts;
pub mod failover;
pub mod feedback;
pub(crate) mod heartbeat_request;
pub mod inventory;
pub mod keys;
pub mod lag;
pub mod message;
pub(crate) mod poll_monitor;
pub mod publication;
pub mod rolled_back;
pub mod sequences;
pub mod slot;
pub(crate) mod slot_reader;
pub mod standby;
pub mod standby_server;
pub(crate) mod table_facts;
pub mod two_phase;
pub mod walsender;

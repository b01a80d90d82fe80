//! The publisher: server facts, publications, the slot and replication feedback.

pub mod catch_up;
pub mod committed;
pub mod connect;
pub mod ddl;
pub mod decoding_memory;
pub mod facts;
pub mod failover;
pub mod feedback;
pub mod heartbeat_request;
pub mod inventory;
pub mod keys;
pub mod lag;
pub mod message;
pub mod poll_monitor;
pub mod publication;
pub mod rolled_back;
pub mod sequences;
pub mod slot;
pub mod slot_reader;
pub mod standby;
pub mod standby_server;
pub mod table_facts;
pub mod two_phase;
pub mod walsender;

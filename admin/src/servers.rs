//! Connections and checks that several commands share.

pub mod capture;
pub(crate) mod conflicts;
pub(crate) mod copied;
pub mod copy_progress;
pub mod copy_targets;
pub mod ddl;
pub(crate) mod delay;
pub mod drift;
pub mod export;
pub(crate) mod fan_out;
pub(crate) mod keyless;
pub mod out_of_sync;
pub mod partitions;
pub(crate) mod progress;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub mod resume;
pub(crate) mod same_database;
pub mod schema;
pub(crate) mod scope;
pub(crate) mod script;
pub mod session;
pub(crate) mod stream_state;
pub mod subscriber;
pub mod tables;
pub mod unknown_stream;

//! Connections and checks that several commands share.

pub(crate) mod capture;
pub(crate) mod conflicts;
pub(crate) mod copied;
pub(crate) mod copy_progress;
pub(crate) mod copy_targets;
pub(crate) mod ddl;
pub(crate) mod export;
pub(crate) mod fan_out;
pub(crate) mod keyless;
pub(crate) mod out_of_sync;
pub(crate) mod progress;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub(crate) mod resume;
pub(crate) mod same_database;
pub(crate) mod schema;
pub(crate) mod scope;
pub(crate) mod script;
pub(crate) mod session;
pub(crate) mod stream_state;
pub(crate) mod subscriber;
pub(crate) mod tables;
pub(crate) mod unknown_stream;

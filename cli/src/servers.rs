//! Connections and checks that several commands share.

pub(crate) mod copied;
pub(crate) mod lookup;
pub(crate) mod progress;
pub(crate) mod refusal;
pub(crate) mod same_database;
pub(crate) mod sequences;
pub(crate) mod session;
pub(crate) mod subscriber;
pub(crate) mod tables;
pub(crate) mod unknown_stream;

//! Connects, authenticates and cancels.

pub(crate) mod authentication;
pub(crate) mod cancel;
pub(crate) mod connect;
pub(crate) mod connection;
pub(crate) mod copy_out;
pub(crate) mod failover;
pub(crate) mod race;
pub(crate) mod replica_mode;
pub(crate) mod settings;
pub(crate) mod startup;

//! Connects, authenticates and cancels.

pub(crate) mod authentication;
pub(crate) mod cancel;
pub(crate) mod connect;
pub(crate) mod connection;
mod settings;
pub(crate) mod startup;

//! Connection options from libpq's strings, files and environment variables.

pub(crate) mod connect_options;
pub(crate) mod conninfo;
pub(crate) mod environment;
pub(crate) mod given;
pub(crate) mod hosts;
mod libpq;
pub(crate) mod passfile;
pub(crate) mod rotation;
pub(crate) mod service;
pub(crate) mod session_target;
pub(crate) mod standby;
pub(crate) mod tls_options;
pub(crate) mod watch;

//! Framed messages of PostgreSQL's frontend/backend protocol.

pub(crate) mod message;
pub(crate) mod receiver;
pub(crate) mod sender;

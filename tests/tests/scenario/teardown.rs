//! The end of a stream, and what it leaves on the servers.

pub(crate) mod leaving;
mod lifecycle;

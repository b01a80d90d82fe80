//! Sessions on the publisher and the subscriber, and what the commands read and change there.

pub(crate) mod extensions;
pub mod published;
pub mod publisher;
pub(crate) mod script;
pub mod session;
pub mod startup;
pub(crate) mod stream_slot;
pub mod subscriber;
pub mod table_sync;
pub(crate) mod write_gate;
pub mod write_watch;

//! A stream as a whole: its phase, its progress, its recovery, and what it needs from Kafka.

pub mod export;
pub mod kafka_needs;
pub mod lifecycle;
pub(crate) mod pending_clone;
pub(crate) mod recovery;
pub(crate) mod stream_state;

//! Polls the publisher's sequences, which logical decoding does not see.

mod reader;
mod schedule;
mod scope;
mod watcher;

pub use scope::{PublishedSequence, published_sequences};
pub(crate) use watcher::SequenceWatcher;

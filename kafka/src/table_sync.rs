//! Clients for the control topic and the snapshot topic, which carry table copies.
//!
//! After an error, drop the client and open a new one.

mod chunk_reader;
mod clients;
mod control;
mod copy_expiry;
mod removal;
mod request_expiry;
mod roster;
mod topics;
mod writer;

pub use chunk_reader::{ChunkReader, Fetched};
pub use control::Control;
pub use removal::TopicRemoval;
pub use roster::{Roster, Subscriber};
pub use topics::{SideTopics, TopicWatch};
pub use walbraid_schemas::table_sync::Chunk;
pub use writer::{Receipt, VALUE_BYTES_MAX, Writer};

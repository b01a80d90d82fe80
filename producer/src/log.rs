//! Reads and writes the topic, and registers schemas.

pub mod backlog;
pub(crate) mod claim_copy;
pub mod distance;
pub(crate) mod earlier_copies;
pub(crate) mod earlier_ids;
pub mod flight;
pub mod growth;
pub(crate) mod last_claim;
pub mod notice;
pub mod owner;
pub mod properties;
pub mod publish;
pub mod reader;
pub mod record;
pub mod registry;
pub mod request;
pub mod survey;
pub mod tail;
pub mod topic;
pub mod unapplied;
pub mod unread;

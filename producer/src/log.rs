//! Reads and writes the topic, and registers schemas.

pub(crate) mod backlog;
pub(crate) mod claim_copy;
pub(crate) mod distance;
pub(crate) mod earlier_copies;
pub(crate) mod earlier_ids;
mod flight;
pub mod growth;
pub(crate) mod last_claim;
pub(crate) mod notice;
mod owner;
pub mod properties;
pub(crate) mod publish;
pub mod reader;
pub(crate) mod record;
pub(crate) mod registry;
pub(crate) mod request;
pub mod survey;
pub(crate) mod tail;
pub mod topic;
pub mod unapplied;
pub mod unread;

//! Reads and writes the topic, and registers schemas.

pub(crate) mod backlog;
mod flight;
pub(crate) mod growth;
pub(crate) mod last_claim;
pub(crate) mod notice;
mod owner;
pub(crate) mod properties;
pub(crate) mod publish;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod registry;
pub(crate) mod request;
pub(crate) mod survey;
pub(crate) mod tail;
pub(crate) mod topic;
pub(crate) mod unapplied;

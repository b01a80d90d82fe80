//! Reads the topic: group membership, fetching, seeking and table schemas.

pub(crate) mod client;
pub(crate) mod fetch;
mod filter;
pub(crate) mod group;
pub(crate) mod lane_progress;
mod locate;
pub(crate) mod record;
pub(crate) mod seek;
pub(crate) mod table_cache;
pub(crate) mod topic;
pub mod transactions;

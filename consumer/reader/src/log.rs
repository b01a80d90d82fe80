//! Reads the topic: group membership, fetching, seeking and table schemas.

pub mod client;
pub mod fetch;
mod filter;
pub mod group;
pub mod lane_progress;
mod locate;
pub mod record;
pub mod release;
pub mod table_cache;
pub mod topic;
pub mod transactions;

pub use walbraid_schemas::chain::seek;

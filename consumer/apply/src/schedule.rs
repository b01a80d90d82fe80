//! Assigns units to workers, orders commits, and decides on retries.

pub(crate) mod commit_order;
pub(crate) mod cross_lane;
pub(crate) mod pace;
pub(crate) mod retry_rule;
pub(crate) mod scheduler;
pub(crate) mod trial;

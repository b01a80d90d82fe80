//! Assigns units to workers, orders commits, and decides on retries.

pub mod commit_order;
pub(crate) mod cross_lane;
pub mod pace;
pub mod retry_rule;
pub mod scheduler;
pub(crate) mod trial;
pub(crate) mod unit_work;

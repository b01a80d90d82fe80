//! Assigns units to workers, orders commits, and decides on retries.

pub mod commit_order;
pub mod cross_lane;
pub mod pace;
pub mod retry_rule;
pub mod scheduler;
pub mod trial;
pub(crate) mod unit_work;

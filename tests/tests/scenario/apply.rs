//! How transactions, values and tables of every shape arrive on the subscriber.

mod distance;
mod exclusion;
mod identity;
mod late_changes;
mod names;
mod parallel;
mod partitions;
mod pipeline;
mod refused;
mod shape;
mod statements;
pub(crate) mod subscriber;
mod tables;
mod transactions;
mod truncate;
mod values;
mod versions;

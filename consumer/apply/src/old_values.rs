//! Resolves old key values that the publisher does not send.

pub mod overlay;
pub mod query;
pub mod reads;
pub mod resolver;

//! Resolves old key values that the publisher does not send.

pub(crate) mod overlay;
pub mod query;
pub(crate) mod reads;
pub(crate) mod resolver;

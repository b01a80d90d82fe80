//! Resolves old key values that the publisher does not send.

pub(crate) mod overlay;
pub(crate) mod query;
pub(crate) mod reads;
pub(crate) mod resolver;

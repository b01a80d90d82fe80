//! Decides whether a stream may start, and at which position.

pub(crate) mod refusal;
pub mod resume;
pub(crate) mod same_database;

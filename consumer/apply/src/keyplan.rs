//! Derives the conflict keys of a table from its constraints and triggers.

pub(crate) mod builder;
pub(crate) mod equality;
pub(crate) mod firing;
pub(crate) mod old;
pub(crate) mod parts;
pub(crate) mod plan;
pub mod reason;
pub(crate) mod touch;

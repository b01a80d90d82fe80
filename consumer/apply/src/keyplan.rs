//! Derives the conflict keys of a table from its constraints and triggers.

pub mod builder;
pub mod equality;
pub mod firing;
pub mod parts;
pub mod plan;
pub mod reason;
pub mod touch;

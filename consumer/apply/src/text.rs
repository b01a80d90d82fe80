//! Quoting and comparison of SQL text and numbers.

pub(crate) mod chars;
pub(crate) mod number;

pub(crate) use walbraid_schemas::quote;

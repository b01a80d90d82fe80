//! Quoting and comparison of SQL text and numbers.

pub mod chars;
pub mod number;

pub(crate) use walbraid_schemas::sql::quote;

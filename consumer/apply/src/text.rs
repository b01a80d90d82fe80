//! Quoting and comparison of SQL text.

pub mod chars;

pub(crate) use walbraid_schemas::sql::quote;

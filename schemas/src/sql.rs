//! The names of PostgreSQL's objects: their parts, their quoting, and patterns that select them.

pub mod extensions;
pub(crate) mod object_name;
pub mod pattern;
pub mod quote;
pub mod work_table;

//! The names of PostgreSQL's objects: their parts, their quoting, and patterns that select them.

pub(crate) mod object_name;
pub mod extensions;
pub mod pattern;
pub mod quote;

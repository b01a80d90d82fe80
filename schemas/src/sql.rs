//! The names of PostgreSQL's objects, with their quoting and patterns, and SQL that crates share.

pub mod extensions;
pub mod mentions;
pub(crate) mod object_name;
pub mod pattern;
pub mod quote;
pub mod restricted_calls;
pub mod work_table;

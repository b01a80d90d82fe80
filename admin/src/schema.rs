//! The schemas of both databases: their differences and names, DDL capture, and other writers.

pub mod ddl;
pub mod drift;
pub(crate) mod row_loss;
pub mod schema_diff;
pub mod schema_map;
pub(crate) mod version;
pub(crate) mod writers;

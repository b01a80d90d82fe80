//! Out-of-sync marks: the tables of a stream that may differ from the publisher's, and why.
//!
//! A marked table is still replicated. Its marks stay until they are cleared after a repair, or
//! until the subscriber repeats the DDL that caused them.

mod baseline;
pub mod extents;
mod known;
mod local;
mod marker;
pub mod narrowing;
pub mod old_shape;
mod renamed_schema;

pub use baseline::{
    list_filled_tables, list_unpublished_schemas, pending, published_tables,
    publisher_has_large_objects, set_baseline,
};
pub use known::{known_members, written_tables};
pub use marker::{MarkProbe, MarkTracker};
pub use renamed_schema::explain_renamed_schema;

pub use crate::store::inventories::row_filters;
pub use crate::store::marks::{Mark, MarkSnapshot, clear, insert, read, replace, withhold};

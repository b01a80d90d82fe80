//! Subscriber tables: columns, keys, and how a row is looked up.

pub mod column;
pub(crate) mod column_map;
pub mod former_labels;
pub mod keys;
pub mod lookup;
pub mod narrowing;
pub(crate) mod partition_identity;
pub mod relation;
pub mod value_type;

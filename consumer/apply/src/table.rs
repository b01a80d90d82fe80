//! Subscriber tables: columns, keys, and how a row is looked up.

pub(crate) mod column;
pub(crate) mod column_map;
pub(crate) mod keys;
pub(crate) mod lookup;
pub(crate) mod narrowing;
pub(crate) mod partition_identity;
pub(crate) mod relation;
pub(crate) mod value_type;

//! Infers the replica identity of a partitioned table whose keys exist only on its partitions.
//!
//! With `publish_via_partition_root`, PostgreSQL logs a row by its partition's identity, but
//! describes only the root, which has none. The subscriber's partitions supply the missing key.
//! That key need not be unique across partitions, so rows are found by `Lookup::Row`, which fails
//! if two rows match.

use walbraid_schemas::table::{Identity, Table};

/// How a leaf partition, or an unpartitioned table, identifies its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeafIdentity {
    /// The columns of its replica identity index, or else of its primary key.
    pub key: Vec<String>,
    /// It is `REPLICA IDENTITY FULL`.
    pub full: bool,
}

impl LeafIdentity {
    /// Whether the published definition gives nothing to find a row by.
    pub fn is_needed(table: &Table) -> bool {
        table.identity != Identity::Full && !table.columns.iter().any(|column| column.key)
    }

    /// `table` with the identity that all of `leaves` share, if it needs one and there is one.
    pub fn infer(table: &Table, leaves: &[Self]) -> Option<Table> {
        if !Self::is_needed(table) {
            return None;
        }
        // A leaf without a key logs either every column or no UPDATE and DELETE at all.
        let keyed: Vec<&Self> = leaves.iter().filter(|leaf| !leaf.key.is_empty()).collect();
        let mut table = table.clone();
        if keyed.is_empty() {
            leaves.iter().find(|leaf| leaf.full)?;
            table.identity = Identity::Full;
        }
        for column in &mut table.columns {
            column.key = keyed.iter().all(|leaf| leaf.key.contains(&column.name));
        }
        (!Self::is_needed(&table)).then_some(table)
    }
}

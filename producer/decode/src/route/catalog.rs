//! What the router needs from the publisher's catalog. pgoutput only sends the replica identity.

/// The keys of one table. Columns are identified by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableKeys {
    /// The schema and name of the root of its partition tree. Partitions share their keys.
    pub root: Option<(String, String)>,
    /// The primary key. It replaces the identity of a table with REPLICA IDENTITY FULL.
    pub primary: Vec<String>,
    /// Columns of an enum type.
    pub enums: Vec<String>,
    /// Columns with a nondeterministic collation.
    pub nondeterministic: Vec<String>,
    /// Unique indexes and exclusion constraints.
    pub unique: Vec<UniqueKey>,
    /// The table's own foreign keys.
    pub references: Vec<ForeignKey>,
    /// The foreign keys that reference it. Their `columns` are not used.
    pub referenced: Vec<ForeignKey>,
}

/// Columns that are equal in any two rows that violate a constraint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UniqueKey {
    /// The plain columns that the index compares with `=`. It may have none.
    pub columns: Vec<String>,
    /// NULLS NOT DISTINCT.
    pub nulls_equal: bool,
}

/// A foreign key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignKey {
    /// The schema and name of the referenced table, or of the root of its partition tree.
    pub parent: (String, String),
    /// The referenced columns.
    pub parent_columns: Vec<String>,
    /// The referencing columns, in the same order.
    pub columns: Vec<String>,
    /// Equal values may be printed differently on the two sides, as for `date` and `timestamp`.
    pub is_inexact: bool,
}

//! The durable record of the columns from which a table's columns were generated.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The origins of the columns of a table that may have hidden ones. Former names stay, because the
/// table's held changes can still have them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct ColumnOrigins {
    /// The table that the numbers belong to, or 0 until an inventory or a row shows it.
    pub(crate) oid: u32,
    /// The highest column number when the export met the table.
    pub(crate) last_column: i16,
    /// The columns that have not been generated since then.
    pub(crate) plain: BTreeSet<PlainColumn>,
    /// For each name that a generated column has had, the names that its expressions used.
    pub(crate) derived: BTreeMap<String, BTreeSet<String>>,
}

/// A column whose values only the application has written.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct PlainColumn {
    pub(crate) name: String,
    /// Inventories lack the numbers of a partitioned table.
    pub(crate) number: Option<i16>,
}

impl ColumnOrigins {
    /// Keeps only the facts that hold for another table with the same rows.
    pub(crate) fn forget_numbers(&mut self) {
        self.oid = 0;
        self.last_column = 0;
        self.plain.clear();
    }
}

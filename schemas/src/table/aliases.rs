//! The names under which a rule can match a table or a column.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::sql::object_name::TableName;

/// A column's name together with its table's.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ColumnName {
    /// The table.
    pub table: TableName,
    /// The unquoted column.
    pub name: String,
}

/// A name under which a rule can match a table.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TableAlias {
    /// The table has had it.
    Own(TableName),
    /// It is or was that of an ancestor.
    Inherited(TableName),
}

impl TableAlias {
    /// The name, whoever has had it.
    pub fn name(&self) -> &TableName {
        let (Self::Own(name) | Self::Inherited(name)) = self;
        name
    }
}

/// The other names because of which an export's filters and masks hide a table or its columns.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct HidingAliases {
    /// That of the table.
    pub table: Option<TableAlias>,
    /// By the columns' own names.
    pub columns: BTreeMap<String, ColumnName>,
}

impl HidingAliases {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

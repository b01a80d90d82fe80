//! A table's facts: the parts of its catalog entry that pgoutput does not send.
//!
//! The export needs these facts to derive Debezium's schemas. The producer reads them with
//! [`QUERY`] and writes them to the topic as JSON, in which unknown members are ignored.
//!
//! The catalog can be ahead of the stream, so the facts can lack a column or give it another type.
//! In both cases the [`Table`](super::Table) is authoritative.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Carrier;
use super::aliases::HidingAliases;

/// Reads the facts of the tables whose OIDs are in `$1`, as rows of an `oid` and a JSON `text`.
///
/// It returns one row for each OID, also if the table no longer exists. It reads only catalogs that
/// every role can read, and calls no function of a user. Run it under `search_path = pg_catalog`
/// and the stream's `DateStyle`, `IntervalStyle` and `TimeZone`, which shape the defaults.
pub const QUERY: &str = include_str!("facts.sql");

/// The facts of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableFacts {
    /// The publisher's database.
    pub database: String,
    /// The table's OID, which the producer adds to the result of [`QUERY`].
    pub oid: u32,
    /// Whether a publication can have its generated columns. Otherwise the producer omits
    /// `dropped_numbers`, `doubtful_numbers` and `has_other_columns`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_publish_generated: bool,
    /// False if the table was no longer in the catalog. The members below are then empty.
    pub is_known: bool,
    /// The columns of the primary key, in the key's order, unless it is deferrable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub primary_key: Vec<String>,
    /// The columns of a unique index that can stand in for a missing primary key: the replica
    /// identity's index, or else the first by name that has no predicate or expression, and
    /// whose values two rows can never share.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unique_key: Vec<String>,
    /// Whether that index is NULLS NOT DISTINCT.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_null_unique: bool,
    /// The columns of the index that would come first, but is deferrable or nullable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ambiguous_key: Vec<String>,
    /// The schema and name of each table of which it is a partition, directly or not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<(String, String)>,
    /// The `attnum` of each dropped column.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dropped_numbers: Vec<i16>,
    /// The `attnum` of each other column that is generated, or may have been.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub doubtful_numbers: Vec<i16>,
    /// Whether the catalog has columns that the table's rows lack.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_other_columns: bool,
    /// The sources of each stored generated column, also of one that is not published yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub derivations: BTreeMap<String, Vec<String>>,
    /// All columns, published or not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnFacts>,
    /// Whether the producer sends the table's changes without any column, for an export's filters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_withheld: bool,
    /// What the producer has done to the values of columns, for an export's filters and masks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hidden: BTreeMap<String, HiddenForm>,
    /// The other names because of which the producer has withheld the rows or columns.
    #[serde(skip_serializing_if = "HidingAliases::is_empty")]
    pub hidden_as: HidingAliases,
}

/// The form in which the stream has a column whose values it must not show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HiddenForm {
    /// Always NULL.
    Blank,
    /// Cut to this length.
    Truncated(usize),
    /// A salted hash. The text differs between settings that give different hashes.
    Hashed(String),
}

impl HiddenForm {
    /// Whether values in this form no longer fit the carrier of their type, and become `text`.
    pub fn needs_text(&self, carrier: Carrier) -> bool {
        !matches!(
            (self, carrier),
            (Self::Blank, _)
                | (_, Carrier::Text | Carrier::Other)
                | (Self::Truncated(_), Carrier::Bytea)
        )
    }
}

/// The facts of one column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColumnFacts {
    /// The column's name.
    pub name: String,
    /// Its `attnum`, which a rename keeps. Earlier producers do not write it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<i16>,
    /// Whether the column or its domain is NOT NULL.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_required: bool,
    /// The default expression, as PostgreSQL prints it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// For a stored generated column, the columns that it is computed from, published or not.
    /// Earlier producers do not write them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub generated_from: Vec<String>,
    /// The column's type.
    #[serde(rename = "type")]
    pub column_type: TypeFacts,
    /// The type of the elements, if the column is an array or a domain over one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub element_type: Option<TypeFacts>,
}

/// The facts of one type. Names are qualified and unquoted, as in [`Column`](super::Column).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TypeFacts {
    /// The type's name. For a domain, it is the name of the type below all domains.
    pub name: String,
    /// The domain's own name, if the type is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The type modifier that a domain sets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modifier: Option<i32>,
    /// An enum's labels, in their sort order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<Vec<String>>,
}

impl TableFacts {
    /// The facts of the column with this name.
    pub fn find_column(&self, name: &str) -> Option<&ColumnFacts> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Records that the column can hold NULL, because the stream has a row from before the column
    /// became NOT NULL.
    pub fn allow_null(&mut self, column: &str) {
        for facts in self.columns.iter_mut().filter(|facts| facts.name == column) {
            facts.is_required = false;
        }
    }
}

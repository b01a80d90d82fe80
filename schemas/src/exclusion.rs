//! Decides which tables and columns the producer keeps out of Kafka.
//!
//! Rules match names, and a rename must not uncover what they have matched. So an
//! [`ExclusionLedger`] remembers each name that a rule has matched, by the table's OID and the
//! column's number. Such a name counts for as long as a rule still matches it. Partitions, children
//! and generated columns inherit the names of their parents and sources.

mod alignment;
mod ledger;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

pub use self::ledger::{ColumnOutline, ExclusionLedger, TableOutline, TableRecord};
use crate::error::Stop;
use crate::sql::object_name::TableName;
use crate::sql::pattern::Pattern;
pub use crate::table::aliases::{ColumnName, HidingAliases, TableAlias};
use crate::table::facts::{HiddenForm, TableFacts};
use crate::table::{Carrier, Table};

/// The prefix of a logical message that stands for one that the export does not select. Its content
/// is that message's prefix.
pub const WITHHELD_MESSAGE_PREFIX: &str = "walbraid.withheld";

/// The filters and masks of an export that is its stream's only reader.
pub trait ExportFilter: Debug + Send + Sync {
    /// Its settings that hide tables or columns, one for each line. Empty if there are none.
    fn describe(&self) -> Vec<String>;

    /// Fails if it could not compute its masks.
    fn require_settings(&self) -> Result<(), Stop>;

    /// Whether it selects a table of this name.
    fn includes_table(&self, table: &TableName) -> bool;

    /// Whether it refuses a table that has this other name.
    fn guards_table(&self, alias: &TableAlias) -> bool;

    /// The columns that the table's keys have, even if the values leave them out.
    fn list_key_columns(&self, table: &Table, facts: &TableFacts) -> Vec<String>;

    /// The form that suffices for `column`, judged by its name `alias`, which can be its own.
    fn hide_column(
        &self,
        column: &ColumnName,
        alias: &ColumnName,
        is_key: bool,
    ) -> Option<HiddenForm>;

    /// Hides a value in PostgreSQL's text form. `None` stands for NULL.
    fn mask_text(&self, form: &HiddenForm, carrier: Carrier, text: &[u8]) -> Option<Vec<u8>>;

    /// Whether it exports the logical messages with this prefix.
    fn includes_message(&self, prefix: &str) -> bool;
}

/// Everything that keeps data out of a stream.
#[derive(Clone, Debug, Default)]
pub struct ExclusionRules {
    /// `publisher.exclude_tables`.
    pub tables: Vec<Pattern>,
    /// `publisher.exclude_columns`.
    pub columns: Vec<Pattern>,
    /// Set while an export's filters apply to the stream.
    pub export: Option<Arc<dyn ExportFilter>>,
}

impl ExclusionRules {
    /// Whether one of the publisher's keys is set.
    pub fn has_patterns(&self) -> bool {
        !(self.tables.is_empty() && self.columns.is_empty())
    }

    /// Whether `publisher.exclude_tables` matches this name.
    pub fn excludes_table(&self, table: &TableName) -> bool {
        let mut patterns = self.tables.iter();
        patterns.any(|one| one.matches_table(&table.schema, &table.name))
    }

    pub(crate) fn excludes_column(&self, ColumnName { table, name }: &ColumnName) -> bool {
        let mut patterns = self.columns.iter();
        patterns.any(|one| one.matches_column(&table.schema, &table.name, name))
    }

    /// Whether a table that has had this name stays hidden under another.
    fn follows_table(&self, alias: &TableAlias) -> bool {
        self.excludes_table(alias.name()) || self.export.iter().any(|one| one.guards_table(alias))
    }

    /// The same for a column.
    fn follows_column(&self, alias: &ColumnName) -> bool {
        let other = ColumnName::default();
        self.excludes_column(alias)
            || (self.export.iter()).any(|one| one.hide_column(&other, alias, false).is_some())
    }
}

/// What the stream has of a table.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TableFate {
    /// Its rows, as far as their columns are not hidden.
    #[default]
    Sent,
    /// Only the fact of each change, from which the export notices a rename.
    Withheld,
    /// Nothing, as if it were not published.
    Excluded,
}

/// What the stream has of a hidden column.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ColumnFate {
    /// Its name, and its values in this form.
    Hidden(HiddenForm),
    /// Nothing, as if it were not published.
    Excluded,
}

/// The decision about one definition of a table.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TableVerdict {
    /// The table as a whole.
    pub fate: TableFate,
    /// Its hidden columns, by their names in that definition.
    pub columns: BTreeMap<String, ColumnFate>,
    /// The other names that have led to it.
    pub aliases: HidingAliases,
}

impl TableVerdict {
    /// Whether the stream has the whole table.
    pub fn hides_nothing(&self) -> bool {
        self.fate == TableFate::Sent && self.columns.is_empty()
    }

    /// Whether the stream lacks even the name of this column.
    pub fn excludes_column(&self, name: &str) -> bool {
        self.columns.get(name) == Some(&ColumnFate::Excluded)
    }

    /// The names of those columns.
    pub fn list_excluded_columns(&self) -> Vec<&String> {
        Vec::from_iter(
            self.columns
                .keys()
                .filter(|name| self.excludes_column(name)),
        )
    }

    /// Tells the export what was done, and removes the defaults of the hidden columns.
    pub fn describe_in(&self, facts: &mut TableFacts) {
        facts.is_withheld = self.fate == TableFate::Withheld;
        facts.hidden_as.clone_from(&self.aliases);
        for (name, fate) in &self.columns {
            if let ColumnFate::Hidden(form) = fate {
                facts.hidden.insert(name.clone(), form.clone());
            }
        }
        for column in &mut facts.columns {
            column
                .default
                .take_if(|_| self.columns.contains_key(&column.name));
        }
    }
}

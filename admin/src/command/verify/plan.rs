//! The SQL expressions that hash a table's rows alike on both servers.
//!
//! Arrays of two hold the publisher's item first.

use std::cell::Cell;

use tokio_postgres::Row;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::row::Value;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::inspect::{Narrowing, PublishedOutline};

use super::conversion::{ColumnType, output};

pub struct ComparedColumn {
    pub name: String,
    /// The values to compare.
    pub(super) values: [String; 2],
    /// The subscriber's reading of the publisher's text, which it has under the column's name.
    pub(super) reread: String,
    pub(super) direct: Option<DirectHash>,
    pub(super) is_key: bool,
    /// Its place in the key's index, if that is the same on both servers, and orders the rows.
    pub(super) key_place: Option<i32>,
    /// The subscriber's type.
    pub(super) type_oid: u32,
    /// The type of a literal that both servers can look up in an index.
    pub(super) search_type: Option<String>,
    /// How the subscriber's type can change a value, unless that is allowed.
    pub(super) narrowing: Option<Narrowing>,
    /// The publisher has a value that the subscriber's type changes.
    pub(super) is_narrowed: Cell<bool>,
    pub(super) is_generated: bool,
    pub(super) is_identity: bool,
}

impl ComparedColumn {
    pub fn sql(&self) -> String {
        quote::identifier(&self.name)
    }

    /// Whether its hash depends on how a server prints its values.
    pub(super) fn is_printed(&self) -> bool {
        self.direct.is_none_or(|kind| kind == DirectHash::Printed)
    }

    pub fn text(&self) -> String {
        output(&self.sql())
    }
}

pub struct ComparisonPlan {
    pub name: TableName,
    pub(super) oids: [u32; 2],
    /// The table for FROM, with ONLY unless it is partitioned.
    pub(super) relations: [String; 2],
    pub(super) published: PublishedOutline,
    /// The condition for the part of the table to compare, which is then read in one query.
    pub(super) range: Option<String>,
    /// The condition for the rows that no extension has made.
    pub(super) user_rows: Option<[String; 2]>,
    pub columns: Vec<ComparedColumn>,
    /// The publisher's stored generated columns that are neither published nor compared, quoted.
    pub(super) unchecked_columns: Vec<String>,
    /// The subscriber's columns that are neither published nor generated, quoted.
    pub(super) own_columns: Vec<String>,
    /// A rule of the subscriber's table that fires in replica mode.
    pub(super) rule: Option<String>,
    pub(super) has_key: bool,
    pub(super) is_partitioned: [bool; 2],
    /// The size on both servers together.
    pub pages: u64,
    pub(super) side_pages: [u64; 2],
    pub(super) has_fast_hash: bool,
    /// The subscriber hashes the publisher's rows too, because it prints some of them differently.
    pub(super) is_relayed: Cell<bool>,
}

impl ComparisonPlan {
    /// The columns that identify a row: the key, or else all.
    pub fn key(&self) -> impl Iterator<Item = &ComparedColumn> {
        self.columns
            .iter()
            .filter(|column| column.is_key || !self.has_key)
    }

    /// Whether reading it takes about as long as a query's round trip.
    pub(super) fn is_tiny(&self) -> bool {
        self.pages <= TINY_PAGES_MAX
    }

    /// `FROM ... WHERE ...` for the rows to compare.
    pub fn rows(&self, side: usize) -> String {
        let filter = self
            .published
            .row_filter
            .as_deref()
            .filter(|_| side == 0)
            .unwrap_or("true");
        let user_rows = self.user_rows.as_ref().map_or("true", |both| &both[side]);
        format!(
            "FROM {} WHERE ({filter}) AND ({user_rows})",
            self.relations[side]
        )
    }

    pub(super) fn row_hash(&self, side: usize) -> String {
        self.hash(self.columns.iter(), side)
    }

    pub(super) fn key_hash(&self, side: usize) -> String {
        self.hash(self.key(), side)
    }

    /// An array of the values that [`Self::is_narrowed`] examines. It is NULL if there are none.
    pub(super) fn narrowable(&self, side: usize) -> String {
        let columns = self.columns.iter().filter(|one| one.narrowing.is_some());
        let texts = Vec::from_iter(columns.map(ComparedColumn::text));
        match side == 0 && !texts.is_empty() {
            true => format!("ARRAY[{}]", texts.join(", ")),
            false => "NULL::text[]".to_owned(),
        }
    }

    /// Whether the subscriber cannot store one of the values in the row's column `narrowable`.
    pub(super) fn is_narrowed(&self, row: &Row) -> bool {
        let texts: Option<Vec<Option<&str>>> = row.get("narrowable");
        let columns = self.columns.iter();
        let columns = columns.filter_map(|one| Some((one, one.narrowing.as_ref()?)));
        let mut is_narrowed = false;
        for (text, (column, narrowing)) in texts.into_iter().flatten().zip(columns) {
            if text.is_some_and(|text| narrowing.changes(Value::Text(text))) {
                column.is_narrowed.set(true);
                is_narrowed = true;
            }
        }
        is_narrowed
    }

    /// A number from 0 to `mask` that depends only on the key.
    pub(super) fn bucket(&self, side: usize, mask: usize) -> String {
        if mask == 0 {
            return "0::int8".to_owned();
        }
        format!("({} & {mask})", self.key_hash(side))
    }

    /// Printing a row costs more than reading it. So only the columns without a [`DirectHash`] are
    /// printed as a row, and the hash of that text seeds the others.
    fn hash<'a>(&self, columns: impl Iterator<Item = &'a ComparedColumn>, side: usize) -> String {
        let (mut direct, mut printed) = (Vec::new(), Vec::new());
        for column in columns {
            match column.direct.filter(|_| direct.len() < DIRECT_COLUMNS_MAX) {
                Some(kind) if self.has_fast_hash || kind == DirectHash::Integer => {
                    direct.push((kind, column.sql()));
                }
                _ => printed.push(column.values[side].as_str()),
            }
        }
        let text = format!("ROW({})::text", printed.join(", "));
        let seed = match self.has_fast_hash {
            _ if printed.is_empty() => "0::int8".to_owned(),
            true => format!("hashtextextended({text} COLLATE \"C\", 0)"),
            false => {
                let digits = format!("left(encode(sha256(convert_to({text}, 'UTF8')), 'hex'), 16)");
                format!("bit_in(textout('x' || {digits}), 0, 64)::int8")
            }
        };
        direct
            .iter()
            .fold(seed, |seed, (kind, value)| kind.hash(value, &seed))
    }
}

/// How a column of the same type on both servers is hashed by itself. The stored values of all but
/// the last kind are equal exactly if their texts are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectHash {
    Integer,
    Text,
    Padded,
    Uuid,
    Printed,
}

impl DirectHash {
    pub(super) fn of(column: &ColumnType<'_>) -> Self {
        match column.base {
            _ if column.is_array || !column.is_builtin => Self::Printed,
            "text" | "character varying" => Self::Text,
            // Without a length, trailing spaces can differ, and the hash ignores them.
            "bpchar" if column.exact != column.base => Self::Padded,
            "uuid" => Self::Uuid,
            _ if column.is_integer() => Self::Integer,
            _ => Self::Printed,
        }
    }

    fn hash(self, value: &str, seed: &str) -> String {
        let is_null = format!("({value} IS NULL)::int4");
        let (function, empty) = match self {
            // hashint8extended folds its argument to 32 bits. All 64 bits of a seed count.
            Self::Integer => {
                return format!("hashint4extended({is_null}, {seed} # coalesce({value}::int8, 0))");
            }
            // IS NULL would also hold for a composite value whose fields are all null.
            Self::Printed => {
                let text = format!("concat({value}) COLLATE \"C\"");
                return format!("hashtextextended({text}, {seed} # num_nulls({value}))");
            }
            Self::Text => ("hashtextextended", "'' COLLATE \"C\""),
            Self::Padded => ("hashbpcharextended", "'' COLLATE \"C\""),
            Self::Uuid => ("uuid_hash_extended", "'00000000000000000000000000000000'"),
        };
        format!("{function}(coalesce({value}, {empty}), {seed} # {is_null})")
    }
}

/// Bounds the nesting of a hash expression.
pub(super) const DIRECT_COLUMNS_MAX: usize = 100;

const TINY_PAGES_MAX: u64 = 256;

//! The inventory: which tables a stream publishes, identified by OID.
//!
//! DDL can move rows into or out of the published set without writing WAL for them. The producer
//! therefore reads the publisher's catalog and writes an inventory to the topic ([`chunks`]). Each
//! subscriber keeps the last one it has seen and looks for [`differences`] from the next. A claim
//! starts with a whole inventory, so the producer stores nothing and a missed one loses nothing
//! lasting. Later ones are usually written as an [`InventoryDelta`].

mod chunk;
mod column;
mod delta;
mod difference;
pub mod mark_cause;
mod trail;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

pub use chunk::{HEADER, InventoryUpdate, Reassembler, chunks};
pub(crate) use column::ALTERED;
pub use column::{COLUMN_KIND, ColumnHistory, MemberColumn};
pub use delta::{InventoryDelta, InventoryScope};
pub use difference::{Difference, Remedy, differences};
pub use trail::TableTrail;

use crate::schema_map::StreamNames;
pub use crate::sql::object_name::TableName;

/// A macro, because `concat!` takes no constant.
macro_rules! publication_tables {
    () => {
        "(
    WITH listed AS MATERIALIZED (
        -- A join could match the table names first, which many schemas may share.
        SELECT t.*, (
            SELECT c.oid FROM pg_catalog.pg_class c
            WHERE c.relname = t.tablename AND c.relnamespace = (
                SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.nspname = t.schemaname)
            ) AS relid
        FROM pg_catalog.pg_publication_tables t WHERE t.pubname = ANY ($1))
    SELECT l.*, coalesce((
        SELECT a.relid::pg_catalog.oid
        FROM pg_catalog.pg_partition_ancestors(l.relid) WITH ORDINALITY a (relid, level)
        -- IS TRUE keeps this a hashed subplan, which is built once.
        WHERE (a.relid::pg_catalog.oid IN (SELECT relid FROM listed)) IS TRUE
        ORDER BY a.level DESC LIMIT 1), l.relid) AS target
    FROM listed l)"
    };
}

/// The same for [`EXCLUSIONS`].
macro_rules! exclusions {
    () => {
        "(SELECT coalesce(nullif(pg_catalog.current_setting('walbraid.exclusions', true), ''),
            '{}')::pg_catalog.jsonb)"
    };
}

/// A subquery: the rows of `pg_publication_tables` for the publications in `$1`, with the table's
/// OID as `relid`, and as `target` the OID of the table under whose name pgoutput sends it.
///
/// The view describes each publication alone. pgoutput uses the highest ancestor that any of them
/// lists, and only the row filters and column lists of the rows where `relid = target`. INSERT,
/// UPDATE and DELETE are sent if any row for the partition or its ancestors publishes them.
/// [`Member::target`] follows the same rule.
pub const PUBLICATION_TABLES: &str = publication_tables!();

/// An expression for what the session has been told of the stream's exclusions. It is a JSON object
/// that has `true` for the OID of an excluded table, and otherwise the excluded columns' names.
pub const EXCLUSIONS: &str = exclusions!();

/// Like [`PUBLICATION_TABLES`], without the excluded tables. `excluded` is a JSON array with the
/// names of the excluded columns.
pub const STREAM_TABLES: &str = concat!(
    "(SELECT * FROM (SELECT p.*, coalesce(",
    exclusions!(),
    " -> p.target::text, '[]') AS excluded FROM ",
    publication_tables!(),
    " p) judged WHERE excluded <> 'true')"
);

/// The published tables in one snapshot of the publisher's catalog.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Inventory {
    /// Orders inventories: the publisher's timeline, WAL position, and clock in microseconds.
    pub taken: (u32, u64, i64),
    /// The highest OID of any table, published or not. A table with a higher one is newer.
    pub last_oid: u32,
    /// The stream's publications.
    pub publications: Vec<Publication>,
    /// The tables and leaf partitions that the publications cover, ordered by OID.
    pub members: Vec<Member>,
    /// Tables whose changes the producer has sent under a name that another table has now.
    pub displaced: Vec<(u32, TableName)>,
    /// If DDL is replicated, a number that stays the same while the capture is in force.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub capture: i64,
    /// If DDL is replicated, the trails of all tables, ordered by OID. The stamp of OID 0 changes
    /// when the capture loses its memory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trails: Vec<TableTrail>,
    /// The labels of the enums in published columns, in order: the enum's OID, the label's, and
    /// the transaction that added or renamed the label, or 0. A composite type has two entries
    /// with its OID: 0 and a hash of its attributes, and 1 and the number of the dropped ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(u32, u32, u32)>,
    /// The name of the publisher's database. Earlier releases leave it out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub database: String,
    /// The partitioned tables that are published under their own name, but are no member's target
    /// because they have no logged partition. Earlier releases leave them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bare_roots: Vec<TableName>,
    /// The most that the publications can omit for a table that is not listed here, because it is
    /// created and dropped between two inventories. Earlier releases leave it out.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted: OmittedRemovals,
    /// Whether the database has large objects, which no stream carries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_large_objects: bool,
    /// The schemas that have a logged table which is not published, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unpublished_schemas: Vec<String>,
    /// The OIDs of the tables and leaf partitions under an EXCEPT clause, in order. The catalog
    /// keeps no trace of such a clause once a table has left it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exceptions: Vec<u32>,
    /// Set by a streaming producer of release 0.3.0, whose messages can survive their savepoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_streaming: bool,
    /// Whether `setup` took it for a clone, which has lost the capture's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_of_clone: bool,
}

impl Inventory {
    /// The member with this OID.
    pub fn find_member(&self, oid: u32) -> Option<&Member> {
        let index = self.members.binary_search_by_key(&oid, |one| one.oid);
        self.members.get(index.ok()?)
    }

    /// The names under which tables are published. A name can repeat.
    pub fn list_targets(&self) -> impl Iterator<Item = &TableName> {
        let published = self.members.iter().filter(|one| !one.routes.is_empty());
        published.map(Member::target).chain(&self.bare_roots)
    }

    /// Whether an EXCEPT clause keeps table `oid` out of one of the publications.
    pub fn is_excepted(&self, oid: u32) -> bool {
        self.exceptions.binary_search(&oid).is_ok()
    }

    /// Whether the topic has a schema change for every command that fired the event triggers
    /// between this inventory and `next`.
    pub(crate) fn is_captured_until(&self, next: &Self) -> bool {
        self.capture != 0 && self.capture == next.capture && self.publications == next.publications
    }

    /// Whether all these publications exist. If one was renamed or dropped, the producer stops and
    /// the inventory says nothing about its tables.
    pub fn has_publications(&self, names: &[String]) -> bool {
        names
            .iter()
            .all(|name| self.publications.iter().any(|one| one.name == *name))
    }
}

/// A publication.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Publication {
    /// Its OID.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// A hash of its name, owner and options.
    pub settings: i64,
    /// The transaction that last wrote those.
    pub xid: u32,
}

/// A table or leaf partition that a publication covers.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Member {
    /// Its OID.
    pub oid: u32,
    /// Its own name.
    pub table: TableName,
    /// The partitioned table under whose name its changes are published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<TableName>,
    /// Each way in which it is published: a publication's OID and a hash of the catalog row
    /// versions that connect the table to it. A route found in two inventories existed throughout.
    /// An unlogged or excluded table has none.
    #[serde(deserialize_with = "deserialize_exactly")]
    pub routes: Vec<(u32, i64)>,
    /// For a partition, a hash of its ancestors' names and of how it was attached; otherwise 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tree: i64,
    /// For a partition, its routes without the catalog rows that `tree` covers. Unlike the routes,
    /// these do not depend on the name under which it is published.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listings: Vec<(u32, i64)>,
    /// A hash of the published operations, row filters and column lists.
    pub definition: i64,
    /// The same without `publish_generated_columns`, if that is set and the table has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_definition: Option<i64>,
    /// The condition that the rows of [`Self::target`] must meet to be published, as SQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_filter: Option<String>,
    /// The statements that remove its rows without being published.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted: OmittedRemovals,
    /// The condition, as SQL, for the rows of `root` that belong to this partition, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bounds: Option<String>,
    /// What it contained when it became published.
    pub entry: Entry,
    /// Its file node.
    pub file: u32,
    /// The transaction that gave a partition of `root` a new file, or else 0. Releases up to 0.6.0
    /// set it only for [`Storage::Truncated`].
    #[serde(default, rename = "truncated_by")]
    pub file_xid: u32,
    /// For a partition of `root` with a new file, whether its indexes and TOAST table prove a
    /// TRUNCATE. `None` if it has neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_truncate_proof: Option<bool>,
    /// For a partition of `root`, the OID of its tablespace, or 0 for the database's.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tablespace: u32,
    /// For a partition of `root`, the OID of its access method, or 0 for `heap`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub access_method: u32,
    /// The kind of command that created the table's current file.
    pub storage: Storage,
    /// Its published columns, without generated ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "deserialize_exactly")]
    pub columns: Vec<MemberColumn>,
    /// The highest column number, also of dropped and unpublished columns.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub last_column: i16,
    /// The OID of `root`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_oid: Option<u32>,
    /// The OID of its primary key, if that was added in a later transaction than the table, or
    /// after REPLICA IDENTITY FULL; otherwise 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub added_key: u32,
    /// When the first row of a new file was written.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub first_row: RowAge,
    /// Whether `publisher.exclude_tables` keeps it out of the stream.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub is_excluded: bool,
    /// The names of the columns that `publisher.exclude_columns` keeps out, by their numbers.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub excluded_columns: BTreeMap<i16, String>,
}

/// The statements that a table's publications omit, so that a subscriber keeps the removed rows.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OmittedRemovals {
    /// Both DELETE and TRUNCATE are published.
    #[default]
    None,
    /// Only TRUNCATE.
    Truncates,
    /// DELETE, with or without TRUNCATE.
    #[serde(other)]
    Deletes,
}

impl OmittedRemovals {
    /// Whether the subscriber's table is meant to have more rows than the publisher's.
    pub fn is_archive(self) -> bool {
        self != Self::None
    }
}

/// Reads a list without spare capacity. The allocator ignores a request to shrink it by less than
/// half, so the items are moved.
fn deserialize_exactly<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let mut read = Vec::<T>::deserialize(deserializer)?;
    let mut exact = Vec::with_capacity(read.len());
    exact.append(&mut read);
    Ok(exact)
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Member {
    /// The name under which its changes are published.
    pub fn target(&self) -> &TableName {
        self.root.as_ref().unwrap_or(&self.table)
    }

    /// The OID under which its changes are published.
    pub fn target_oid(&self) -> u32 {
        self.root_oid.unwrap_or(self.oid)
    }
}

/// When a row was written, relative to the last command that altered its table.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RowAge {
    /// Up to that command in its transaction, as ALTER TABLE writes rows.
    Same,
    /// Afterwards, as are all rows after a TRUNCATE.
    Later,
    /// Before, as VACUUM FULL keeps rows, or at an unknown time.
    #[default]
    #[serde(other)]
    Earlier,
}

/// What a table contained when it became published.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// The publication has covered it since it was created.
    Created,
    /// It was still empty when it was examined.
    Empty,
    /// All of its rows were written afterwards.
    FilledLater,
    /// The same, but some were updated or deleted, so they could have existed before.
    ModifiedLater,
    /// It has rows from before.
    WithRows,
    /// It was not examined, or the result was inconclusive.
    #[default]
    #[serde(other)]
    Unknown,
}

/// What created a table's current file.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Storage {
    /// An ALTER TABLE that rewrote the rows and changed no column, as SET LOGGED does.
    Rewritten,
    /// TRUNCATE. Reported only for a partition that is published under its root's name.
    Truncated,
    /// A command that left the table empty. Rows were written afterwards.
    Refilled,
    /// A command that left the table empty, as it still is.
    Emptied,
    /// Anything else.
    #[default]
    #[serde(other)]
    Other,
}

/// The hashes are compared only with the publisher's own, and a row filter can name only columns
/// and built-in objects.
impl StreamNames for Inventory {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        let members = self.members.iter_mut();
        let names = members.flat_map(|one| std::iter::once(&mut one.table).chain(&mut one.root));
        let displaced = self.displaced.iter_mut().map(|(_, table)| table);
        for table in names.chain(displaced).chain(&mut self.bare_roots) {
            table.visit_schemas(visit);
        }
    }
}

impl StreamNames for InventoryUpdate {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        match self {
            Self::Whole(inventory) => inventory.visit_schemas(visit),
            Self::Delta(delta) => {
                delta.before.visit_schemas(visit);
                delta.after.visit_schemas(visit);
            }
        }
    }
}

//! Answers from the stored inventory which tables are archives, and which rows a partition had.

use std::collections::HashSet;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{OmittedRemovals, TableName};
use walbraid_wire::Sql;

use crate::store::inventories::{Baseline, MemberExtent};

/// A table and its partitions. Unlike `to_regclass`, this needs no privilege on the schema.
const TREE: &str = "
SELECT coalesce(relid::oid, c.oid) AS relid
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
LEFT JOIN LATERAL pg_partition_tree(c.oid) ON true
WHERE nspname = $1 AND relname = $2";

/// The published tables and partitions, and those that have recently left the stream.
pub struct PublishedExtents {
    present: Vec<MemberExtent>,
    former: Vec<MemberExtent>,
    /// The removals that count as unpublished for a table that no inventory has listed.
    unlisted: OmittedRemovals,
}

impl PublishedExtents {
    /// Reads the whole inventory, which can take megabytes.
    pub async fn read(sql: &Sql, stream: &str) -> Result<Self, Failure> {
        let baseline = Baseline::load(sql, stream).await?.unwrap_or_default();
        let members = baseline.inventory.members.iter();
        Ok(Self {
            present: members.map(|one| baseline.describe_extent(one)).collect(),
            unlisted: baseline.inventory.omitted,
            former: baseline.former_extents,
        })
    }

    /// The statements that are not published for a table of the subscriber, or for its partitions.
    /// The inventory can be ahead of a replicated rename or behind it, so OIDs count too.
    pub async fn find_omitted(
        &self,
        sql: &Sql,
        table: &TableName,
    ) -> Result<OmittedRemovals, Failure> {
        let rows = sql.query(TREE, &[&table.schema, &table.name]).await?;
        let tree: HashSet<u32> = rows.iter().map(|row| row.get("relid")).collect();
        let is_part = |one: &&MemberExtent| {
            one.table == *table
                || one.target == *table
                || one.relation.is_some_and(|oid| tree.contains(&oid))
        };
        let find = |all: &[MemberExtent]| all.iter().filter(is_part).map(|one| one.omitted).max();
        Ok(find(&self.present)
            .or(find(&self.former))
            .unwrap_or(self.unlisted))
    }

    /// The conditions for the rows of a partition of `root`, which is named as in a mark. They come
    /// from the topic, and are unchecked.
    pub fn list_bounds(&self, root: &TableName, partition: &str) -> Vec<&str> {
        let all = self.present.iter().chain(&self.former);
        all.filter(|one| one.target == *root && one.table.to_string() == partition)
            .filter_map(|one| one.bounds.as_deref())
            .collect()
    }
}

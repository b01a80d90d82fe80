//! Decides whether a publisher's new table may share the one that another stream fills.
//!
//! That table stays as it is, because the other publisher may already have added indexes or
//! constraints. Its columns, keys and partitioning must match. Other differences change no row's
//! values, and show as drift.

use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::{CommandPlanner, label_subject, unquote_table};
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};

const DIFFERENCE_HINT: &str = "If the tables are unrelated, list this one in \
    \"consumer.exclude_tables\". If later migrations make them equal, skip the transaction and \
    repair the table. See `walbraid help shared-tables`.";

const TRUST_HINT: &str = "If that role may grant access to the other stream's rows, add it to \
    \"ddl.trusted_roles\". Otherwise list the table in \"consumer.exclude_tables\".";

impl CommandPlanner<'_> {
    /// Whether `old` is a merged table or its sequence, and stands for `new` without any change.
    pub(super) fn keeps_merged(
        &self,
        subject: &ChangeSubject,
        described: &[(&ObjectDescription, CatalogObject)],
        (new, old): (&CatalogObject, &CatalogObject),
        target: &CatalogSchema,
    ) -> Result<bool, Stop> {
        let is_merged = |table: TableName| self.merged_tables.contains(&table);
        if old.kind() == ObjectKind::Sequence {
            return Ok(unquote_table(old.note("table")).is_some_and(is_merged));
        }
        if !subject.is_table() || !is_merged(subject.table_name()) {
            return Ok(false);
        }
        let refuse = |reason: String| {
            let table = label_subject(subject);
            let message = format!("cannot create {table}: another stream fills it, and {reason}");
            Stop::new(StopKind::SubscriberShape, message)
        };
        if let Some(id) = find_difference(described, &old.id, target) {
            return Err(refuse(format!("{id} differs")).hint(DIFFERENCE_HINT));
        }
        if self.rules.replicates_grants && !self.trusts(subject) && new.owner() != old.owner() {
            let reason = format!("its owner {} is not in ddl.trusted_roles", subject.owner);
            return Err(refuse(reason).hint(TRUST_HINT));
        }
        Ok(true)
    }
}

/// The first object that keeps the described table from sharing the subscriber's `table`.
fn find_difference(
    described: &[(&ObjectDescription, CatalogObject)],
    table: &ObjectId,
    target: &CatalogSchema,
) -> Option<ObjectId> {
    for (_, new) in described {
        let old = target.get(&new.id);
        let facts: &[&str] = match new.kind() {
            // A subscriber without the parent keeps a partition as a table of its own.
            ObjectKind::Table if old.and_then(CatalogObject::partition_parent).is_none() => {
                &["partition key"]
            }
            ObjectKind::Table => &["partition key", "partition of", "partition bound"],
            ObjectKind::Column => &["type", "not null", "generated"],
            ObjectKind::Constraint if new.notes.contains_key("index") => &["definition"],
            _ => continue,
        };
        if old.is_none_or(|old| facts.iter().any(|fact| old.fact(fact) != new.fact(fact))) {
            return Some(new.id.clone());
        }
    }
    let extra = target.of_kind(ObjectKind::Column).find(|old| {
        old.parent.as_ref() == Some(table) && described.iter().all(|(_, new)| new.id != old.id)
    });
    extra.map(|column| column.id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_table_needs_the_same_columns_and_keys() {
        let table = ObjectId::new(ObjectKind::Table, "t");
        let build = |kind: ObjectKind, name: &str, fact: &str, value: &str| {
            let mut part = CatalogObject::new(ObjectId::new(kind, name), "s");
            part.parent = Some(table.clone());
            part.facts.insert(fact.to_owned(), value.to_owned());
            if name == "key" {
                part.notes.insert("index".to_owned(), "key".to_owned());
            }
            Some(part)
        };
        let column = |sql: &str| build(ObjectKind::Column, "a", "type", sql);
        let key = |sql: &str| build(ObjectKind::Constraint, "key", "definition", sql);
        let identity = |sql: &str| build(ObjectKind::Identity, "a", "definition", sql);
        let description = ObjectDescription::default();
        for (new, old, differs) in [
            (column("integer"), column("integer"), false),
            (column("integer"), column("bigint"), true),
            (column("integer"), None, true),
            (None, column("integer"), true),
            (key("PRIMARY KEY (a)"), key("PRIMARY KEY (a)"), false),
            (key("PRIMARY KEY (a)"), key("PRIMARY KEY (b)"), true),
            (key("PRIMARY KEY (a)"), None, true),
            (None, key("UNIQUE (a)"), false),
            (identity("START 1"), identity("START 1000"), false),
        ] {
            let described = Vec::from_iter(new.map(|one| (&description, one)));
            let mut target = CatalogSchema::default();
            target.objects.extend(old.map(|one| (one.id.clone(), one)));
            let found = find_difference(&described, &table, &target);
            assert_eq!(found.is_some(), differs, "{described:?} {target:?}");
        }
    }
}

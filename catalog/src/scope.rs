//! Reduces two descriptions to the objects that a stream stands for.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use walbraid_schemas::inventory::TableName;

use crate::column_order::compare_stored_orders;
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant};
use crate::plan::grants::REVOKED_FROM_OWNER;

/// How a table is published.
#[derive(Clone, Debug, Default)]
pub struct ReplicatedTable {
    /// Whether a row filter applies.
    pub is_filtered: bool,
    /// Whether DELETE or TRUNCATE is not published, so that the subscriber keeps removed rows.
    pub is_archive: bool,
    /// The unquoted columns that a column list leaves out.
    pub unpublished_columns: Vec<String>,
    /// The unquoted generated columns whose values are published.
    pub generated_columns: Vec<String>,
}

/// The replicated tables, what they need, and everything in the schemas that are published whole.
#[derive(Clone, Debug, Default)]
pub struct SchemaScope {
    /// The replicated tables.
    pub tables: BTreeMap<TableName, ReplicatedTable>,
    /// The schemas that are published whole. The empty name stands for objects without a schema.
    pub whole_schemas: BTreeSet<String>,
    /// The tables, on either server, that the consumer skips or that a publication excepts.
    pub excluded: BTreeSet<TableName>,
    /// walbraid's quoted role on the publisher. Its read privileges are not compared.
    pub reader: String,
    /// walbraid's quoted roles on the subscriber, which may have further privileges there.
    pub writers: BTreeSet<String>,
    /// Present if the descriptions hold only a piece of the schemas.
    pub shared: Option<SharedFacts>,
}

/// The facts about the whole schema that one piece cannot show.
#[derive(Clone, Debug, Default)]
pub struct SharedFacts {
    /// The objects that are compared only because others need them.
    pub needed: BTreeSet<ObjectId>,
    /// The tables whose row type a column stores.
    pub stored: BTreeSet<ObjectId>,
    /// The owners of the compared objects.
    pub owners: BTreeSet<String>,
    /// Whether walbraid's role on the publisher has more than read privileges on one of them.
    pub reader_writes: bool,
}

impl SchemaScope {
    /// Removes from both descriptions what is not compared.
    pub fn restrict(&self, source: &mut CatalogSchema, target: &mut CatalogSchema) {
        let wanted = self.wanted(source);
        let skipped = self.skipped(target);
        let archives = self.list_archives(source);
        let own = self.list_own_partitions(source, target, &archives);
        let is_extra = |object: &CatalogObject| {
            let id = &object.id;
            source.get(id).is_none() && !skipped.contains(id) && !own.contains(id)
        };
        let owners = wanted.iter().filter_map(|id| source.get(id)?.fact("owner"));
        let owners: HashSet<&str> = match &self.shared {
            Some(shared) => shared.owners.iter().map(String::as_str).collect(),
            None => owners.collect(),
        };
        let mut kept: HashSet<ObjectId> = HashSet::new();
        // Kinds are ordered so that a parent comes before its parts, except a view's columns.
        for _ in 0..2 {
            for object in target.objects.values() {
                let whole = object.parent.clone().or_else(|| object.partition_parent());
                let is_covered = whole.is_some_and(|whole| kept.contains(&whole))
                    || object.parent.is_none() && self.whole_schemas.contains(&object.schema)
                    || self.applies_to_whole_schemas(object) && owners.contains(object.owner());
                if wanted.contains(&object.id) || is_covered && is_extra(object) {
                    kept.insert(object.id.clone());
                }
            }
        }
        source.objects.retain(|id, _| wanted.contains(id));
        target.objects.retain(|id, _| kept.contains(id));
        self.ignore_own_grants(source, target);
        accept_unchecked_rows(source, target, &archives);
        compare_stored_orders(source, target, self.shared.as_ref().map(|one| &one.stored));
    }

    /// The tables that keep removed rows, and the partitioned tables above them.
    fn list_archives(&self, source: &CatalogSchema) -> HashSet<ObjectId> {
        let is_archive = |table: &&CatalogObject| {
            self.replicated(source, &table.id)
                .is_some_and(|one| one.is_archive)
        };
        let tables = source.of_kind(ObjectKind::Table).filter(is_archive);
        let tables = tables.flat_map(|table| source.ancestors(&table.id));
        tables.map(|one| one.id.clone()).collect()
    }

    /// The partitions that only the subscriber has, and that hold a replicated table's rows for
    /// good: the publisher does not partition that table by the same key, or it is an archive.
    fn list_own_partitions(
        &self,
        source: &CatalogSchema,
        target: &CatalogSchema,
        archives: &HashSet<ObjectId>,
    ) -> HashSet<ObjectId> {
        let keeps_partitions = |parent: &CatalogObject| {
            let has_other_key = source
                .get(&parent.id)
                .is_some_and(|one| one.fact("partition key") != parent.fact("partition key"));
            archives.contains(&parent.id)
                || has_other_key && self.replicated(source, &parent.id).is_some()
        };
        target
            .of_kind(ObjectKind::Table)
            .filter(|one| source.get(&one.id).is_none())
            .filter(|one| target.ancestors(&one.id).any(keeps_partitions))
            .map(|one| one.id.clone())
            .collect()
    }

    /// Default privileges that name no schema apply to the future objects of every schema.
    fn applies_to_whole_schemas(&self, object: &CatalogObject) -> bool {
        object.kind() == ObjectKind::DefaultPrivileges
            && object.schema.is_empty()
            && !self.whole_schemas.is_empty()
    }

    /// The replicated table through which the rows of a table or partition arrive.
    pub(crate) fn replicated(
        &self,
        schema: &CatalogSchema,
        id: &ObjectId,
    ) -> Option<&ReplicatedTable> {
        let mut tables = schema.ancestors(id);
        tables.find_map(|table| self.tables.get(&table.table_name()?))
    }

    /// The excluded tables and unpublished columns, and whatever needs them.
    fn skipped(&self, schema: &CatalogSchema) -> HashSet<ObjectId> {
        let is_skipped = |object: &&CatalogObject| match (object.kind(), &object.parent) {
            (ObjectKind::Column, Some(table)) => {
                self.replicated(schema, table).is_some_and(|one| {
                    let mut unpublished = one.unpublished_columns.iter();
                    unpublished.any(|name| name == object.note("unquoted"))
                })
            }
            _ => object.table_name().is_some_and(|name| {
                self.excluded.contains(&name) && self.replicated(schema, &object.id).is_none()
            }),
        };
        let mut queue: Vec<&CatalogObject> = schema.objects.values().filter(is_skipped).collect();
        let mut skipped = HashSet::new();
        if queue.is_empty() {
            return skipped;
        }
        let dependents = schema.dependents();
        while let Some(object) = queue.pop() {
            if skipped.insert(object.id.clone()) {
                let all = dependents.get(&object.id).into_iter().flatten();
                queue.extend(all.filter(|one| one.kind() != ObjectKind::Table));
            }
        }
        for sequence in schema.of_kind(ObjectKind::Sequence) {
            if owning_column(sequence).is_some_and(|column| skipped.contains(&column)) {
                skipped.insert(sequence.id.clone());
            }
        }
        skipped
    }

    /// Whether the object is compared even if no other one needs it.
    pub fn is_root(&self, source: &CatalogSchema, object: &CatalogObject) -> bool {
        match object.kind() {
            _ if object.parent.is_some() => false,
            _ if self.whole_schemas.contains(&object.schema) => true,
            _ if self.applies_to_whole_schemas(object) => true,
            ObjectKind::Table => self.replicated(source, &object.id).is_some(),
            ObjectKind::Sequence => owning_column(object)
                .and_then(|column| source.get(&column)?.parent.as_ref())
                .is_some_and(|table| self.replicated(source, table).is_some()),
            _ => false,
        }
    }

    fn wanted(&self, source: &CatalogSchema) -> HashSet<ObjectId> {
        let (skipped, parts) = (self.skipped(source), source.parts());
        let is_root = |object: &&CatalogObject| self.is_root(source, object);
        let mut queue: Vec<&CatalogObject> = source.objects.values().filter(is_root).collect();
        let needed = self.shared.iter().flat_map(|shared| &shared.needed);
        queue.extend(needed.filter_map(|id| source.get(id)));
        let mut wanted = HashSet::new();
        while let Some(object) = queue.pop() {
            let is_dangling = object.kind() == ObjectKind::ForeignKey
                && !self.has_referenced_rows(source, object);
            if is_dangling || skipped.contains(&object.id) || !wanted.insert(object.id.clone()) {
                continue;
            }
            let needs = object.list_required().filter(|id| !wanted.contains(id));
            queue.extend(needs.filter_map(|id| source.get(id)));
            queue.extend(parts.get(&object.id).into_iter().flatten());
        }
        wanted
    }

    /// Whether every row that a foreign key can reference is on the subscriber.
    pub(crate) fn has_referenced_rows(&self, source: &CatalogSchema, key: &CatalogObject) -> bool {
        // Its table is in a schema that a mapped subscriber cannot have.
        if key.translation_doubt().is_some() {
            return false;
        }
        let referenced = ObjectId::new(ObjectKind::Table, key.note("references"));
        if source.get(&referenced).is_none() {
            return true;
        }
        let is_complete = |table: &CatalogObject| match self.replicated(source, &table.id) {
            Some(replicated) => !replicated.is_filtered,
            None => self.whole_schemas.contains(&table.schema) && table.fact("unlogged").is_some(),
        };
        source.list_leaves(&referenced).into_iter().all(is_complete)
    }

    fn ignore_own_grants(&self, source: &mut CatalogSchema, target: &mut CatalogSchema) {
        let is_readers = |grant: &PrivilegeGrant| grant.grantee == self.reader;
        // A role with more than read privileges also serves an application.
        let only_reads = match &self.shared {
            Some(shared) => !shared.reader_writes,
            None => !(source.objects.values()).any(|one| self.lets_reader_write(one)),
        };
        if only_reads {
            for object in source.objects.values_mut() {
                object.grants.retain(|grant| !is_readers(grant));
            }
        }
        for object in target.objects.values_mut() {
            let published = source.get(&object.id).map(|one| &one.grants);
            object.grants.retain(|grant| {
                let is_own =
                    self.writers.contains(&grant.grantee) || only_reads && is_readers(grant);
                !is_own || published.is_some_and(|grants| grants.contains(grant))
            });
        }
        for object in (source.objects.values_mut()).chain(target.objects.values_mut()) {
            if self.writers.contains(object.owner()) {
                object.facts.remove(REVOKED_FROM_OWNER);
            }
        }
    }
}

/// A constraint of an archive may stay NOT VALID, because no backfill reaches the archived rows.
fn accept_unchecked_rows(
    source: &mut CatalogSchema,
    target: &CatalogSchema,
    archives: &HashSet<ObjectId>,
) {
    let parts = target.objects.values();
    for old in parts.filter(|one| one.parent.as_ref().is_some_and(|id| archives.contains(id))) {
        let Some(new) = source.objects.get_mut(&old.id) else {
            continue;
        };
        for (fact, value) in [("not valid", "true"), ("not null", "NOT VALID")] {
            if old.fact(fact) == Some(value) && (fact == "not valid" || new.fact(fact).is_some()) {
                new.facts.insert(fact.to_owned(), value.to_owned());
            }
        }
    }
}

pub(crate) fn owning_column(sequence: &CatalogObject) -> Option<ObjectId> {
    Some(ObjectId::new(
        ObjectKind::Column,
        sequence.fact("owned by")?,
    ))
}

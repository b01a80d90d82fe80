//! Plans the creation of missing tables and of what they need, for `setup --create-schema`.
//!
//! This is a filter in front of the migration planner. [`selection`] chooses the objects. They lose
//! their owners, grants and comments here, and the steps that would slow a load are set aside.

mod selection;

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::inventory::TableName;

use crate::deferred::DeferredStatement;
use crate::object::{CatalogObject, CatalogSchema, OPERATORS, ObjectId, ObjectKind};
use crate::plan::grants::REVOKED_FROM_OWNER;
use crate::plan::{MigrationPlan, MigrationStep, StepTiming, statements};
use crate::scope::{SchemaScope, owning_column};
use crate::translation::TranslationDoubt;

/// The facts that a new object does not get.
const DROPPED_FACTS: [&str; 10] = [
    "owner",
    REVOKED_FROM_OWNER,
    "comment",
    "attribute comments",
    "index comment",
    "not null comment",
    "internal triggers",
    "compression",
    "row security",
    "forced row security",
];

/// The objects to create.
#[derive(Debug, Default)]
pub struct TableCreation {
    source: CatalogSchema,
    scope: SchemaScope,
    defers: bool,
    /// The children that get their parents only after their creation, to keep their column order.
    misordered: BTreeSet<ObjectId>,
    batches: Vec<BTreeSet<ObjectId>>,
    /// The tables whose primary key waits for the load.
    pub late_keys: BTreeSet<TableName>,
    /// The addresses of the objects that pg_dump must create first.
    pub dumped: Vec<(u32, u32)>,
    /// The parts of new tables that are not created, by the reason.
    pub omitted: BTreeMap<&'static str, Vec<String>>,
    /// The needed objects that cannot be translated. The caller must refuse if there are any.
    pub untranslated: Vec<(ObjectId, TranslationDoubt)>,
}

/// One transaction on the subscriber.
#[derive(Debug, Default)]
pub struct CreationBatch {
    /// The replicated tables that it creates.
    pub tables: Vec<TableName>,
    /// The SQL to run, each after the name of its object.
    pub statements: Vec<(String, String)>,
    /// The statements to store, each with the table whose load it waits for, or `None` for all.
    pub deferred: Vec<(Option<TableName>, DeferredStatement)>,
}

impl CatalogSchema {
    /// Whether the object is a secondary index, or the key of one of the tables `late_keys`. From
    /// PostgreSQL 17, the functions in an index build find no name without a schema. So an index
    /// that calls one is created while its table is empty, and so is one that needs a search path.
    pub fn is_built_after_load(
        &self,
        object: &CatalogObject,
        late_keys: &BTreeSet<TableName>,
    ) -> bool {
        let table = || self.get(object.parent.as_ref()?)?.table_name();
        let is_routine = |id: &ObjectId| id.kind == ObjectKind::Routine;
        match object.note("index") {
            "key" => table().is_some_and(|table| late_keys.contains(&table)),
            kind => {
                kind == "secondary"
                    && object.fact(OPERATORS).is_none()
                    && !object.needs.iter().any(is_routine)
            }
        }
    }
}

impl TableCreation {
    /// Plans each batch. `target` shows which of the objects pg_dump has created meanwhile.
    pub fn plan(&self, target: &CatalogSchema) -> Vec<CreationBatch> {
        let plan = |ids| self.plan_batch(ids, target);
        self.batches.iter().map(plan).collect()
    }

    fn plan_batch(&self, ids: &BTreeSet<ObjectId>, target: &CatalogSchema) -> CreationBatch {
        let objects = || ids.iter().filter_map(|id| self.source.get(id));
        let (mut wanted, mut present) = (CatalogSchema::default(), CatalogSchema::default());
        let owners = objects().filter_map(|one| self.source.get(&owning_column(one)?));
        for object in objects().chain(owners) {
            let mut object = self.reduce(object);
            wanted.objects.insert(object.id.clone(), object.clone());
            if target.get(&object.id).is_some() {
                // pg_dump sets these in separate steps, which were not run.
                object
                    .facts
                    .retain(|fact, _| fact != "partition of" && fact != "owned by");
                present.objects.insert(object.id.clone(), object);
            }
        }
        let mut batch = CreationBatch::default();
        for step in MigrationPlan::new(&wanted, &present, false).steps {
            if !(self.defers && self.defer_step(&step, &mut batch)) {
                batch
                    .statements
                    .push((step.object.to_string(), step.confine()));
            }
        }
        for object in objects().filter(|one| present.get(&one.id).is_none()) {
            batch.tables.extend(self.replicated_name(object));
            let relaxed = self
                .relax_column(object)
                .map(|sql| (object.id.to_string(), sql));
            batch.statements.extend(relaxed);
        }
        batch
    }

    /// The object as it is created.
    fn reduce(&self, original: &CatalogObject) -> CatalogObject {
        let mut object = original.clone();
        object
            .facts
            .retain(|fact, _| !DROPPED_FACTS.contains(&fact.as_str()));
        object.grants = object.initial_grants();
        if !self.misordered.contains(&object.id) {
            object.notes.extend(object.facts.remove_entry("inherits"));
        }
        if self.is_validated_separately(original) {
            object
                .facts
                .insert("not valid".to_owned(), "true".to_owned());
        }
        if object.kind() == ObjectKind::Column && object.is_inherited() {
            let is_required = |column: &CatalogObject| column.fact("not null").is_some();
            match object.fact("not null") {
                // Rows may violate it, so it comes from the parent after the load.
                Some("NOT VALID") => drop(object.facts.remove("not null")),
                // Only a column that the child declares can be required there alone.
                Some(_) if !self.parent_columns(original).any(is_required) => {
                    object.notes.remove("inherited");
                }
                _ => {}
            }
        }
        object
    }

    /// The columns from which a column inherits.
    fn parent_columns(&self, column: &CatalogObject) -> impl Iterator<Item = &CatalogObject> {
        let needs = self
            .parent(column)
            .into_iter()
            .flat_map(|table| &table.needs);
        let local = column.note("local").to_owned();
        needs.filter_map(move |parent| {
            let name = format!("{}.{local}", parent.name);
            self.source.get(&ObjectId::new(ObjectKind::Column, name))
        })
    }

    fn parent(&self, part: &CatalogObject) -> Option<&CatalogObject> {
        self.source.get(part.parent.as_ref()?)
    }

    fn replicated_name(&self, table: &CatalogObject) -> Option<TableName> {
        table
            .table_name()
            .filter(|name| self.scope.tables.contains_key(name))
    }

    /// Validating a foreign key in a separate statement does not block writes. The loader does so
    /// by itself unless partitions are involved. Before PostgreSQL 18, the key of a partitioned
    /// table cannot be NOT VALID.
    fn is_validated_separately(&self, key: &CatalogObject) -> bool {
        let involves_partitions = |note: &str| {
            let id = ObjectId::new(ObjectKind::Table, key.note(note));
            let mut tables = self.source.ancestors(&id);
            tables.any(|table| table.fact("partition key").is_some())
        };
        self.defers
            && key.kind() == ObjectKind::ForeignKey
            && (involves_partitions("table") || involves_partitions("references"))
            && key.fact("not valid").is_none()
            && key
                .fact("definition")
                .is_some_and(|one| !one.ends_with(" NOT ENFORCED"))
            && self
                .parent(key)
                .is_some_and(|table| table.fact("partition key").is_none())
    }

    /// Adds a step to the deferred statements if it waits for a load, and returns whether it does.
    ///
    /// A partitioned table's index follows those of its partitions, and then only adopts them.
    fn defer_step(&self, step: &MigrationStep, batch: &mut CreationBatch) -> bool {
        let Some(object) = self.source.get(&step.object) else {
            return false;
        };
        let mut statement = DeferredStatement::new(step, &self.source);
        if let Some(table) = self
            .parent(object)
            .filter(|_| self.source.is_built_after_load(object, &self.late_keys))
        {
            let mut above = self.source.ancestors(&table.id);
            let loaded = above.find_map(|one| self.replicated_name(one));
            if loaded.is_some() || table.fact("partition key").is_some() {
                batch.deferred.push((loaded, statement));
                return true;
            }
        }
        // Rows may violate these until every table is loaded. A column's late step is NOT VALID.
        let is_checked = matches!(object.kind(), ObjectKind::ForeignKey | ObjectKind::Column);
        if step.timing != StepTiming::Late || !is_checked && object.fact("not valid").is_none() {
            return false;
        }
        if self.is_validated_separately(object) {
            statement.checked_key = None;
            batch.deferred.push((None, statement.clone()));
            statement.sql = statements::validate(object);
        }
        batch.deferred.push((None, statement));
        true
    }

    /// The statement that lets a replicated table accept exactly the published columns.
    fn relax_column(&self, column: &CatalogObject) -> Option<String> {
        let table = self
            .parent(column)
            .filter(|_| column.kind() == ObjectKind::Column)?;
        let published = self.scope.tables.get(&table.table_name()?)?;
        let is_among = |names: &[String]| names.iter().any(|one| one == column.note("unquoted"));
        if self.parent_columns(column).next().is_some() {
            return None;
        } else if is_among(&published.generated_columns) {
            return Some(statements::drop_expression(column));
        }
        let has = |kind| self.source.get_part(&column.id, kind).is_some();
        let is_key =
            |one: &CatalogObject| one.note("index") == "key" && one.needs.contains(&column.id);
        let lacks_value = is_among(&published.unpublished_columns)
            && column.fact("not null") == Some("true")
            && !(has(ObjectKind::Default) || has(ObjectKind::Identity))
            && !self.source.objects.values().any(is_key);
        lacks_value.then(|| statements::require(column, false, ""))
    }
}

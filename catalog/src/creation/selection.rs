//! Chooses the objects that missing tables need, in batches.
//!
//! Choosing an object also chooses what it needs, its parts, its sequences and its replicated
//! partitions, unless the subscriber has them. An existing object never gains a part.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::inventory::TableName;

use super::TableCreation;
use crate::column_order::find_misordered_children;
use crate::difference::is_compared;
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use crate::scope::{SchemaScope, owning_column};

/// A batch is closed once it has this many objects, without columns.
const BATCH_OBJECTS: usize = 200;

const ROW_SECURITY: &str = "row-level security";

impl TableCreation {
    /// Chooses what the `missing` tables need and `target` lacks. With `defers`, secondary indexes
    /// and foreign keys wait for the first copy. Fails with a table that `source` lacks.
    pub fn new(
        source: CatalogSchema,
        target: &CatalogSchema,
        mut scope: SchemaScope,
        missing: &[TableName],
        defers: bool,
    ) -> Result<Self, TableName> {
        scope.whole_schemas.clear();
        let tables = source.of_kind(ObjectKind::Table);
        let tables = BTreeMap::from_iter(tables.filter_map(|one| Some((one.table_name()?, one))));
        let companions = find_companions(&source, &scope);
        let (mut creation, mut visited) = (Self::default(), BTreeSet::new());
        creation.misordered = find_misordered_children(&source);
        let (mut batch, mut size) = (BTreeSet::new(), 0);
        for name in missing {
            let mut queue = vec![*tables.get(name).ok_or_else(|| name.clone())?];
            while let Some(object) = queue.pop() {
                let misordered = &creation.misordered;
                if !visited.insert(&object.id)
                    || comes_by_itself(object, (&source, target), misordered)
                {
                    continue;
                }
                let omission = find_omission(object, &source, &scope);
                if let Some(reason) = omission.or(object.fact("row security").map(|_| ROW_SECURITY))
                {
                    creation
                        .omitted
                        .entry(reason)
                        .or_default()
                        .push(object.id.label());
                }
                if omission.is_some() {
                    continue;
                }
                if let Some(doubt) = object.translation_doubt() {
                    creation.untranslated.push((object.id.clone(), doubt));
                    continue;
                }
                if let Some(address) = object.dump_address() {
                    // pg_dump creates what the object needs, but not always with all of its parts.
                    creation.dumped.push(address);
                    queue.extend(object.list_required().filter_map(|id| source.get(id)));
                    continue;
                }
                batch.insert(object.id.clone());
                size += usize::from(object.kind() != ObjectKind::Column);
                queue.extend(companions.get(&object.id).into_iter().flatten());
                queue.extend(owning_column(object).and_then(|id| source.get(&id)));
                // A deferred key can refer to a table of a later batch, unless that table is
                // partitioned: its index waits as long as the key, and must be stored first.
                let referenced =
                    source.get(&ObjectId::new(ObjectKind::Table, object.note("references")));
                if !defers || referenced.is_none_or(|table| table.fact("partition key").is_some()) {
                    queue.extend(object.list_required().filter_map(|id| source.get(id)));
                }
            }
            if size >= BATCH_OBJECTS {
                creation.batches.push(std::mem::take(&mut batch));
                size = 0;
            }
        }
        creation.batches.push(batch);
        (creation.source, creation.scope, creation.defers) = (source, scope, defers);
        Ok(creation)
    }
}

/// For each object, the objects that are created with it. A partition tree is created in one batch,
/// because a partition that is attached later would get its parent's indexes at once.
fn find_companions<'a>(
    source: &'a CatalogSchema,
    scope: &SchemaScope,
) -> BTreeMap<ObjectId, Vec<&'a CatalogObject>> {
    let mut companions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for object in source.objects.values().filter(|one| is_compared(one)) {
        let parent = object.partition_parent().filter(|_| {
            object.fact("partition key").is_some() || scope.replicated(source, &object.id).is_some()
        });
        if let Some(whole) = object.parent.clone().or(parent).or(owning_column(object)) {
            companions.entry(whole).or_default().push(object);
        }
    }
    companions
}

/// Whether the subscriber has the object or its table, or a parent table passes the object down.
fn comes_by_itself(
    object: &CatalogObject,
    (source, target): (&CatalogSchema, &CatalogSchema),
    misordered: &BTreeSet<ObjectId>,
) -> bool {
    use ObjectKind::{Composite, Constraint, Domain, Enum, Other, Trigger};
    let comes = |other: &CatalogObject| comes_by_itself(other, (source, target), misordered);
    let has = |id: &ObjectId| target.get(id).is_some();
    let Some(parent) = object.parent.as_ref().and_then(|id| source.get(id)) else {
        // The subscriber's type of that name may be of another kind.
        let name = object.id.name.trim_start_matches("TYPE ");
        let types = [Enum, Domain, Composite].map(|kind| ObjectId::new(kind, name));
        let types = [&types[..], &[ObjectId::new(Other, format!("TYPE {name}"))]].concat();
        return has(&object.id) || types.contains(&object.id) && types.iter().any(has);
    };
    let is_index = |one: &&CatalogObject| one.notes.contains_key("index");
    let is_passed_down = || {
        let needs = object.needs.iter().filter_map(|id| source.get(id));
        if is_index(&object) {
            return needs.filter(is_index).any(comes);
        } else if object.kind() == Trigger {
            // A clone needs a statement only for its own state, and only if its parent is created.
            let mut parents = needs.filter(|one| one.kind() == Trigger);
            return parents.any(|one| fires_on_replica(one) || comes(one));
        }
        // A partition needs its parent's checks to be attached, except those that come later.
        let is_late = object.fact("not valid").is_some()
            && !source.ancestors(&parent.id).any(|table| has(&table.id));
        let inherits = parent.fact("inherits").is_some() && !misordered.contains(&parent.id);
        object.kind() == Constraint && (is_late || inherits)
    };
    comes(parent) || object.is_inherited() && is_passed_down()
}

fn fires_on_replica(trigger: &CatalogObject) -> bool {
    matches!(
        trigger.fact("enabled"),
        Some("ENABLE ALWAYS" | "ENABLE REPLICA")
    )
}

/// The reason why a part of a new table is not created, if it is not.
fn find_omission(
    object: &CatalogObject,
    source: &CatalogSchema,
    scope: &SchemaScope,
) -> Option<&'static str> {
    match object.kind() {
        ObjectKind::Policy => Some(ROW_SECURITY),
        ObjectKind::Rule => Some("rules"),
        ObjectKind::Trigger if fires_on_replica(object) => {
            Some("triggers that would fire again on replicated rows")
        }
        ObjectKind::ForeignKey => {
            let referenced = ObjectId::new(ObjectKind::Table, object.note("references"));
            (source.get(&referenced).is_none() || !scope.has_referenced_rows(source, object))
                .then_some("foreign keys to tables that are not fully replicated")
        }
        ObjectKind::Constraint
        | ObjectKind::Index
        | ObjectKind::Statistics
        | ObjectKind::Trigger
            if object.translation_doubt().is_some() =>
        {
            Some("objects whose schema names cannot be translated with certainty")
        }
        _ => None,
    }
}

//! Decides where the order of a table's columns matters.
//!
//! Rows are replicated by column name, and no statement can reorder columns. But a value of a
//! table's row type is sent by position, so the order is compared if a column stores that type.

use std::collections::{BTreeMap, BTreeSet};

use crate::object::{COLUMN_ORDER, CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use crate::plan::statements;

/// The columns of each table, in order.
fn list_columns(schema: &CatalogSchema) -> BTreeMap<&ObjectId, Vec<&CatalogObject>> {
    let mut tables: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for column in schema.of_kind(ObjectKind::Column) {
        let table = column.parent.as_ref();
        if let Some(table) = table.filter(|id| id.kind == ObjectKind::Table) {
            tables.entry(table).or_default().push(column);
        }
    }
    for columns in tables.values_mut() {
        columns.sort_by_key(|column| column.position());
    }
    tables
}

impl CatalogSchema {
    /// The tables whose common columns are in another order in `target`.
    pub fn list_reordered_tables(&self, target: &Self) -> Vec<ObjectId> {
        let reordered = find_reordered_tables(self, target).into_iter();
        reordered.map(|(table, _)| table).collect()
    }
}

/// The tables whose common columns are in another order, with the source's and the target's order.
fn find_reordered_tables(
    source: &CatalogSchema,
    target: &CatalogSchema,
) -> Vec<(ObjectId, [String; 2])> {
    let join_common = |columns: &[&CatalogObject], other: &CatalogSchema| {
        let common = columns.iter().filter(|one| other.get(&one.id).is_some());
        Vec::from_iter(common.map(|one| one.note("local"))).join(", ")
    };
    let (mut reordered, present) = (Vec::new(), list_columns(target));
    for (table, wanted) in list_columns(source) {
        let Some(present) = present.get(table) else {
            continue;
        };
        let orders = [join_common(&wanted, target), join_common(present, source)];
        if orders[0] != orders[1] {
            reordered.push((table.clone(), orders));
        }
    }
    reordered
}

/// Makes the order a fact of the reordered tables whose row type is stored. For a piece of a
/// schema, `known` lists those that are stored.
pub(crate) fn compare_stored_orders(
    source: &mut CatalogSchema,
    target: &mut CatalogSchema,
    known: Option<&BTreeSet<ObjectId>>,
) {
    let mut reordered = find_reordered_tables(source, target);
    if let Some(stored) = known {
        reordered.retain(|(table, _)| stored.contains(table));
    } else if !reordered.is_empty() {
        let stored = find_stored_types(source, source.of_kind(ObjectKind::Column));
        reordered.retain(|(table, _)| stored.contains(table));
    }
    for (id, orders) in reordered {
        for (schema, order) in [&mut *source, &mut *target].into_iter().zip(orders) {
            if let Some(table) = schema.objects.get_mut(&id) {
                table.facts.insert(COLUMN_ORDER.to_owned(), order);
            }
        }
    }
}

/// Everything that these columns of tables need, directly or through other types.
pub(crate) fn find_stored_types<'a>(
    schema: &'a CatalogSchema,
    columns: impl Iterator<Item = &'a CatalogObject>,
) -> BTreeSet<&'a ObjectId> {
    use ObjectKind::{Composite, Domain, Other};
    let mut queue = Vec::from_iter(columns.filter(|one| one.fact("type").is_some()));
    let mut stored = BTreeSet::new();
    while let Some(user) = queue.pop() {
        for need in &user.needs {
            let is_new = user.parent.as_ref() != Some(need) && stored.insert(need);
            if is_new && matches!(need.kind, Composite | Domain | Other) {
                queue.extend(schema.get(need));
            }
        }
    }
    stored
}

/// The inheritance children whose order CREATE TABLE ... INHERITS would change. It puts the
/// parents' columns first, whereas a column that a parent gains later comes last.
pub(crate) fn find_misordered_children(schema: &CatalogSchema) -> BTreeSet<ObjectId> {
    let tables = list_columns(schema);
    let list_names = |table: &ObjectId| {
        let columns = tables.get(table).into_iter().flatten();
        Vec::from_iter(columns.map(|column| column.note("local")))
    };
    let is_misordered = |child: &&CatalogObject| {
        let mut inherited = Vec::new();
        for parent in statements::list(child, "inherits") {
            for name in list_names(&ObjectId::new(ObjectKind::Table, parent)) {
                if !inherited.contains(&name) {
                    inherited.push(name);
                }
            }
        }
        !list_names(&child.id).starts_with(&inherited)
    };
    let children = schema.of_kind(ObjectKind::Table).filter(is_misordered);
    children.map(|child| child.id.clone()).collect()
}

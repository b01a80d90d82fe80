//! Plans the links that need both of their objects in the final state: from a typed table to its
//! type, and from an index to a parent that was created with ON ONLY.

use std::collections::{BTreeMap, BTreeSet};

use super::{MigrationPlanner, PlanPhase};
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use crate::plan::StepAction;

fn find_type(table: &CatalogObject) -> Option<ObjectId> {
    Some(ObjectId::new(ObjectKind::Composite, table.fact("of type")?))
}

/// The partitioned indexes, also those of constraints, by their names.
fn list_parent_indexes(schema: &CatalogSchema) -> BTreeMap<&str, &CatalogObject> {
    let all = schema.objects.values();
    all.filter(|one| one.notes.contains_key("partitioned"))
        .map(|index| (index.note("index name"), index))
        .collect()
}

/// The order in which the indexes of a partition must be created. PostgreSQL gives each index of
/// the parent, oldest first, the oldest one that matches, and that match ignores DESC and NULLS.
pub(super) struct AdoptionOrder<'a> {
    wanted: BTreeMap<&'a str, &'a CatalogObject>,
    /// The target's partitioned indexes that stay.
    present: BTreeMap<&'a str, &'a CatalogObject>,
}

/// The place of an index in the [`AdoptionOrder`].
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum AdoptionRank<'a> {
    /// It joins the target's index that has this OID.
    Existing(u32),
    /// It is or joins the new index of this name.
    New(&'a str),
    /// It joins none.
    Alone,
}

impl<'a> AdoptionOrder<'a> {
    pub(super) fn new(
        source: &'a CatalogSchema,
        target: &'a CatalogSchema,
        dropped: &BTreeSet<ObjectId>,
    ) -> Self {
        let mut present = list_parent_indexes(target);
        present.retain(|_, index| !dropped.contains(&index.id));
        let wanted = list_parent_indexes(source);
        Self { wanted, present }
    }

    /// `None` for an object that has no index.
    pub(super) fn rank(&self, object: &'a CatalogObject) -> Option<AdoptionRank<'a>> {
        let name = object.notes.get("index name")?;
        let parent = object.note("parent index");
        if let Some(existing) = self.present.get(parent) {
            return existing
                .note("oid")
                .parse()
                .ok()
                .map(AdoptionRank::Existing);
        }
        match self.wanted.get(parent) {
            Some(new) => self.rank(new),
            None if object.notes.contains_key("partitioned") => Some(AdoptionRank::New(name)),
            None => Some(AdoptionRank::Alone),
        }
    }
}

impl<'a> MigrationPlanner<'a> {
    /// Frees the tables whose type changes, and returns them. Type and table then change
    /// separately, and without CASCADE.
    pub(super) fn release_typed_tables(&mut self) -> BTreeSet<&'a ObjectId> {
        let (source, target) = (self.source, self.target);
        let mut released = BTreeSet::new();
        for old in target.of_kind(ObjectKind::Table) {
            let Some(present) = find_type(old) else {
                continue;
            };
            let [after, before] = [source, target].map(|one| one.get(&present)?.fact("attributes"));
            let type_changes = self.selection.dropped.contains(&present)
                || self.selection.altered.contains(&present) && after != before;
            let table_leaves = self.selection.altered.contains(&old.id)
                && source.get(&old.id).and_then(find_type) != Some(present);
            if type_changes || table_leaves {
                let sql = format!("ALTER TABLE {} NOT OF", old.id.name);
                let action = StepAction::alter("of type");
                self.push(PlanPhase::EarlyDrops, &old.id, action, sql);
                released.insert(&old.id);
            }
        }
        released
    }

    /// Gives their type to the new, changed and `released` tables.
    pub(super) fn bind_typed_tables(&mut self, released: &BTreeSet<&ObjectId>) {
        let (source, target) = (self.source, self.target);
        for new in source.of_kind(ObjectKind::Table) {
            let wanted = find_type(new).filter(|id| !self.selection.left.contains_key(id));
            let Some(wanted) = wanted else {
                continue;
            };
            let is_untyped = |old: &CatalogObject| find_type(old).is_none();
            let phase = match (target.get(&new.id), self.planned.get(&new.id)) {
                (None, Some(creation)) => PlanPhase::Attach.max(*creation),
                (Some(old), Some(_)) if is_untyped(old) => PlanPhase::Last,
                _ if released.contains(&new.id) => PlanPhase::Last,
                _ => continue,
            };
            let sql = format!("ALTER TABLE {} OF {}", new.id.name, wanted.name);
            self.push(phase, &new.id, StepAction::alter("of type"), sql);
        }
    }

    /// A valid parent adopts the indexes of its partitions when it is created. An invalid one
    /// needs a statement for each.
    pub(super) fn attach_indexes(&mut self) {
        let (source, target) = (self.source, self.target);
        let (wanted, present) = (list_parent_indexes(source), list_parent_indexes(target));
        for new in source.objects.values() {
            let name = new.note("parent index");
            let Some(&parent) = wanted.get(name) else {
                continue;
            };
            let (created, old) = (&self.selection.created, target.get(&new.id));
            let is_parent_invalid = if created.contains(&parent.id) {
                parent.fact("invalid").is_some()
            } else {
                let old_parent = present.get(name);
                old_parent.is_some_and(|index| index.fact("invalid").is_some())
            };
            let is_loose = created.contains(&new.id)
                || old.is_some_and(|old| old.note("parent index") != name);
            if is_parent_invalid && is_loose {
                let index = new.note("index name");
                let sql = format!("ALTER INDEX {name} ATTACH PARTITION {index}");
                let action = StepAction::alter("attached to");
                self.push(PlanPhase::Last, &parent.id, action, sql);
            }
        }
    }
}

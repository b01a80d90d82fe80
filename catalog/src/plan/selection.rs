//! Decides which objects are created, altered, dropped, or left to a person.

use std::collections::{BTreeMap, BTreeSet};

use super::statements::{self, FactRemedy};
use crate::difference::{Difference, DifferenceKind, compare, is_compared};
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};

/// What happens to each object. One that is both dropped and created is rebuilt.
#[derive(Default)]
pub(super) struct ObjectSelection {
    pub(super) created: BTreeSet<ObjectId>,
    pub(super) altered: BTreeSet<ObjectId>,
    pub(super) dropped: BTreeSet<ObjectId>,
    /// For a partition's index or constraint: the one that has only another name.
    pub(super) renamed: BTreeMap<ObjectId, ObjectId>,
    /// Columns that replace one of another name, whose values may have been theirs.
    pub(super) suspects: BTreeSet<ObjectId>,
    pub(super) left: BTreeMap<ObjectId, String>,
}

impl ObjectSelection {
    pub(super) fn new(source: &CatalogSchema, target: &CatalogSchema, allows_drop: bool) -> Self {
        let mut selection = Self::default();
        let differences = compare(source, target);
        if differences.is_empty() {
            return selection;
        }
        selection.match_partition_indexes(&differences, source, target);
        for difference in &differences {
            selection.select(difference, source, target, allows_drop);
        }
        selection.add_dependents(source, target, allows_drop);
        // An index goes with the one that it is a partition of, whatever its name.
        for (new, old) in std::mem::take(&mut selection.renamed) {
            let mut needs = target.get(&old).into_iter().flat_map(|one| &one.needs);
            match needs.any(|id| selection.dropped.contains(id)) {
                true => drop(selection.created.insert(new)),
                false => drop(selection.renamed.insert(new, old)),
            }
        }
        selection.add_parts(source);
        selection
    }

    /// PostgreSQL names the index that a new partition inherits, and it cannot be dropped alone.
    fn match_partition_indexes(
        &mut self,
        differences: &[Difference],
        source: &CatalogSchema,
        target: &CatalogSchema,
    ) {
        let inherited = |kind: DifferenceKind, schema: &'_ CatalogSchema| -> Vec<CatalogObject> {
            let objects = differences.iter().filter(|one| one.kind == kind);
            objects
                .filter_map(|one| schema.get(&one.object))
                .filter(|one| one.is_inherited() && one.notes.contains_key("index"))
                .cloned()
                .collect()
        };
        let mut extras = inherited(DifferenceKind::Extra, target);
        for new in inherited(DifferenceKind::Missing, source) {
            let is_same = |old: &CatalogObject| {
                let above = |one: &CatalogObject| one.note("inherited").to_owned();
                (old.kind(), &old.parent, above(old)) == (new.kind(), &new.parent, above(&new))
            };
            if let Some(place) = extras.iter().position(is_same) {
                self.renamed.insert(new.id, extras.swap_remove(place).id);
            }
        }
    }

    fn select(
        &mut self,
        difference: &Difference,
        source: &CatalogSchema,
        target: &CatalogSchema,
        allows_drop: bool,
    ) {
        let id = &difference.object;
        if self.renamed.contains_key(id) || self.renamed.values().any(|old| old == id) {
            return;
        }
        match (source.get(id), target.get(id)) {
            (Some(new), None) => match difference.possible_renames.first() {
                Some(old) if !allows_drop => {
                    let rename = target.get(old).map(|old| statements::rename(old, new));
                    let remedy = format!(
                        "If it was renamed, run `{}` on the subscriber. \
                         Otherwise add --allow-drop.",
                        rename.unwrap_or_default()
                    );
                    self.left.insert(id.clone(), remedy);
                }
                _ if new.kind() == ObjectKind::Other && new.fact("definition").is_none() => {
                    self.leave(id, "Create it on the subscriber yourself.");
                }
                old => {
                    self.suspects.extend(old.map(|_| id.clone()));
                    self.created.insert(id.clone());
                }
            },
            (None, Some(old)) if allows_drop || is_attribute(old) => {
                self.dropped.insert(id.clone());
            }
            (None, _) => self.leave(id, "Add --allow-drop to drop it."),
            (Some(new), Some(old)) => {
                let remedies = difference.facts.iter();
                let mut remedies = remedies.map(|(fact, ..)| statements::remedy(new, old, fact));
                if !remedies.any(|remedy| remedy == FactRemedy::Rebuild) {
                    self.altered.insert(id.clone());
                } else if holds_data(new, target) {
                    self.leave(
                        id,
                        "Change it on the subscriber yourself, as the migration did.",
                    );
                } else {
                    self.rebuild(id);
                }
            }
        }
    }

    fn leave(&mut self, id: &ObjectId, remedy: &str) {
        self.left.insert(id.clone(), remedy.to_owned());
    }

    fn rebuild(&mut self, id: &ObjectId) {
        self.altered.remove(id);
        self.dropped.insert(id.clone());
        self.created.insert(id.clone());
    }

    /// Whatever needs a dropped object, or a column whose type changes, must go first.
    fn add_dependents(
        &mut self,
        source: &CatalogSchema,
        target: &CatalogSchema,
        allows_drop: bool,
    ) {
        let is_retyped = |id: &&ObjectId| {
            let [new, old] = [source, target].map(|schema| schema.get(id)?.fact("type"));
            id.kind == ObjectKind::Column && new != old
        };
        let retyped = self.altered.iter().filter(is_retyped);
        let mut queue = Vec::from_iter(self.dropped.iter().chain(retyped).cloned());
        if queue.is_empty() {
            return;
        }
        let dependents = target.dependents();
        while let Some(id) = queue.pop() {
            let is_dropped = self.dropped.contains(&id);
            for old in dependents.get(&id).into_iter().flatten() {
                let is_part = old.parent.as_ref() == Some(&id);
                // PostgreSQL itself converts these with their column.
                let follows_type = matches!(
                    old.kind(),
                    ObjectKind::Index | ObjectKind::Constraint | ObjectKind::Statistics
                ) && !self.left.contains_key(&old.id)
                    || old.kind() == ObjectKind::Identity;
                let is_stored = match old.kind() {
                    ObjectKind::Column => old.fact("generated").is_none() && !is_part,
                    ObjectKind::Table | ObjectKind::Sequence => true,
                    _ => false,
                };
                if self.dropped.contains(&old.id) || is_stored || follows_type && !is_dropped {
                    continue;
                }
                if source.get(&old.id).is_some() {
                    self.rebuild(&old.id);
                } else if allows_drop || is_part && is_dropped {
                    self.left.remove(&old.id);
                    self.dropped.insert(old.id.clone());
                } else {
                    continue;
                }
                queue.push(old.id.clone());
            }
        }
    }

    /// Adds the parts of created objects, and holds back whatever needs an object that is left.
    fn add_parts(&mut self, source: &CatalogSchema) {
        let parts = source.parts();
        let mut queue = Vec::from_iter(self.created.iter().cloned());
        while let Some(id) = queue.pop() {
            for part in parts
                .get(&id)
                .into_iter()
                .flatten()
                .filter(|one| is_compared(one))
            {
                if self.created.insert(part.id.clone()) {
                    queue.push(part.id.clone());
                }
            }
        }
        let is_absent = |(_, remedy): &(&ObjectId, &String)| !remedy.starts_with("Change it");
        let mut queue = Vec::from_iter(self.left.iter().filter(is_absent).map(|one| one.0.clone()));
        if queue.is_empty() {
            return;
        }
        let dependents = source.dependents();
        while let Some(id) = queue.pop() {
            for new in dependents.get(&id).into_iter().flatten() {
                if self.created.remove(&new.id) || self.altered.remove(&new.id) {
                    self.dropped.remove(&new.id);
                    self.leave(&new.id, &format!("It needs {id}."));
                    queue.push(new.id.clone());
                    // A table is not created with only some of its columns.
                    if let Some(table) = new
                        .parent
                        .as_ref()
                        .filter(|_| new.kind() == ObjectKind::Column)
                        && self.created.remove(table)
                    {
                        self.leave(table, &format!("It needs {id}."));
                        queue.push(table.clone());
                    }
                }
            }
        }
    }
}

/// Whether removing the object only changes a column or a privilege.
fn is_attribute(object: &CatalogObject) -> bool {
    matches!(
        object.kind(),
        ObjectKind::Default | ObjectKind::Identity | ObjectKind::DefaultPrivileges
    )
}

/// Whether the object is a table, or a type that a stored column uses.
fn holds_data(object: &CatalogObject, target: &CatalogSchema) -> bool {
    let is_type = |kind: ObjectKind| {
        use ObjectKind::{Composite, Domain, Enum, Other};
        matches!(kind, Enum | Domain | Composite | Other)
    };
    object.kind() == ObjectKind::Table
        || is_type(object.kind())
            && target.objects.values().any(|user| {
                user.needs.contains(&object.id)
                    && (user.kind() == ObjectKind::Column && user.fact("type").is_some()
                        || is_type(user.kind()) && holds_data(user, target))
            })
}

//! Decides which objects are created, altered, dropped, or left to a person.

use std::collections::{BTreeMap, BTreeSet};

use super::statements::{self, FactRemedy};
use crate::difference::{DifferenceKind, SchemaDifference, compare, is_compared};
use crate::object::{COLUMN_ORDER, CatalogObject, CatalogSchema, ObjectId, ObjectKind};

/// The objects to create, alter and drop. An object that is both dropped and created is rebuilt.
#[derive(Default)]
pub(super) struct ObjectSelection {
    pub(super) created: BTreeSet<ObjectId>,
    pub(super) altered: BTreeSet<ObjectId>,
    pub(super) dropped: BTreeSet<ObjectId>,
    /// For an index or constraint: the one that has only another name.
    pub(super) renamed: BTreeMap<ObjectId, ObjectId>,
    /// Columns that replace one of another name, whose values may have been theirs.
    pub(super) suspects: BTreeSet<ObjectId>,
    /// Dropped functions whose calls would be ambiguous beside a created one.
    pub(super) superseded: BTreeSet<ObjectId>,
    /// Altered domains whose default must go first, because it uses a dropped object.
    pub(super) released_domains: BTreeSet<ObjectId>,
    pub(super) left: BTreeMap<ObjectId, String>,
    /// Those that are left although the target has them, so that others can still be built on them.
    unchanged: BTreeSet<ObjectId>,
}

impl ObjectSelection {
    pub(super) fn new(source: &CatalogSchema, target: &CatalogSchema, allows_drop: bool) -> Self {
        let mut selection = Self::default();
        let differences = compare(source, target);
        if differences.is_empty() {
            return selection;
        }
        selection.match_renamed(&differences, source, target);
        for difference in &differences {
            selection.select(difference, source, target, allows_drop);
        }
        selection.rebuild_stale_indexes(source, target);
        selection.rebuild_crossed_indexes(source, target);
        selection.hold_back_replacements(source, target);
        selection.find_superseded(source, target);
        selection.add_dependents(source, target, allows_drop);
        // If the old object is dropped with one that it needs, create it instead of renaming it.
        for (new, old) in std::mem::take(&mut selection.renamed) {
            let mut needs = target.get(&old).into_iter().flat_map(|one| &one.needs);
            let has_gone =
                selection.dropped.contains(&old) || needs.any(|id| selection.dropped.contains(id));
            match has_gone {
                true => drop(selection.created.insert(new)),
                false => drop(selection.renamed.insert(new, old)),
            }
        }
        selection.add_parts(source);
        selection.hold_back_untranslated(source, target);
        selection.hold_back_dependents(source);
        selection.released_domains = &selection.released_domains & &selection.altered;
        selection
    }

    /// Renaming an index or constraint has the same result as dropping and creating it. One that a
    /// partition inherits cannot be dropped alone.
    fn match_renamed(
        &mut self,
        differences: &[SchemaDifference],
        source: &CatalogSchema,
        target: &CatalogSchema,
    ) {
        use ObjectKind::{Constraint, ForeignKey, Index};
        let is_renamable =
            |one: &&SchemaDifference| matches!(one.object.kind, Constraint | Index | ForeignKey);
        let of_kind = |kind: DifferenceKind| {
            let all = differences.iter().filter(is_renamable);
            all.filter(move |one| one.kind == kind)
                .map(|one| &one.object)
        };
        let mut extras =
            Vec::from_iter(of_kind(DifferenceKind::Extra).filter_map(|id| target.get(id)));
        for new in of_kind(DifferenceKind::Missing).filter_map(|id| source.get(id)) {
            let is_same = |old: &&CatalogObject| {
                (old.kind(), &old.parent) == (new.kind(), &new.parent)
                    && old.note("inherited") == new.note("inherited")
                    && match new.is_inherited() {
                        true => new.notes.contains_key("index"),
                        false => old.facts == new.facts,
                    }
            };
            if let Some(place) = extras.iter().position(is_same) {
                self.renamed
                    .insert(new.id.clone(), extras.swap_remove(place).id.clone());
            }
        }
    }

    /// An index holds the results of a function's old body.
    fn rebuild_stale_indexes(&mut self, source: &CatalogSchema, target: &CatalogSchema) {
        let is_replaced = |id: &ObjectId| {
            let [new, old] = [source, target].map(|schema| schema.get(id)?.fact("definition"));
            id.kind == ObjectKind::Routine && new.is_some() && new != old
        };
        for old in target
            .objects
            .values()
            .filter(|one| one.notes.contains_key("index"))
        {
            if source.get(&old.id).is_some() && old.needs.iter().any(is_replaced) {
                self.rebuild(&old.id);
            }
        }
    }

    /// No statement detaches an index. So if a partition's index has the wrong one of two parents,
    /// the index at the root is rebuilt, with all below it.
    fn rebuild_crossed_indexes(&mut self, source: &CatalogSchema, target: &CatalogSchema) {
        for old in target.of_kind(ObjectKind::Index) {
            let parents = source.get(&old.id).and_then(|new| new.fact("attached to"));
            let Some((wanted, present)) = parents.zip(old.fact("attached to")) else {
                continue;
            };
            let [wanted, present, root] = [wanted, present, old.note("inherited")]
                .map(|name| ObjectId::new(ObjectKind::Index, name));
            if wanted != present && target.get(&wanted).is_some() && source.get(&root).is_some() {
                self.rebuild(&root);
            }
        }
    }

    fn find_superseded(&mut self, source: &CatalogSchema, target: &CatalogSchema) {
        let is_routine = |id: &&ObjectId| id.kind == ObjectKind::Routine;
        let created = self.created.iter().filter(is_routine);
        let created = Vec::from_iter(created.filter_map(|id| source.get(id)));
        let dropped = self.dropped.iter().filter(is_routine);
        for old in dropped.filter_map(|id| target.get(id)) {
            if created.iter().any(|new| share_a_call(new, old)) {
                self.superseded.insert(old.id.clone());
            }
        }
    }

    /// Holds back a primary key, identity, view or function whose place is taken by an object that
    /// is not dropped.
    fn hold_back_replacements(&mut self, source: &CatalogSchema, target: &CatalogSchema) {
        let is_key = |one: &CatalogObject| {
            one.fact("definition")
                .is_some_and(|sql| sql.starts_with("PRIMARY KEY"))
        };
        let kept = Vec::from_iter(self.left.keys().filter_map(|id| target.get(id)));
        for old in kept {
            let collides = |new: &&CatalogObject| {
                is_key(old) && is_key(new) && old.parent == new.parent
                    || old.kind() == ObjectKind::Sequence
                        && new.fact("sequence") == Some(&old.id.name)
                    || old.kind() == ObjectKind::Table
                        && matches!(new.kind(), ObjectKind::View | ObjectKind::MaterializedView)
                        && new.id.name == old.id.name
                    || share_a_call(new, old) && source.get(&old.id).is_none()
            };
            let Some(new) = self
                .created
                .iter()
                .filter_map(|id| source.get(id))
                .find(collides)
            else {
                continue;
            };
            self.created.remove(&new.id);
            self.dropped
                .remove(&ObjectId::new(ObjectKind::Default, &new.id.name));
            self.leave(
                &new.id,
                &format!("It replaces {}. Add --allow-drop.", old.id),
            );
        }
    }

    fn select(
        &mut self,
        difference: &SchemaDifference,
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
                _ if !can_create(new) => {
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
            (None, Some(old)) if old.partition_parent().is_some() => self.leave(
                id,
                "It holds rows of its parent. Only if the publisher has dropped it, add \
                 --allow-drop.",
            ),
            (None, _) => self.leave(id, "Add --allow-drop to drop it."),
            (Some(new), Some(old)) => {
                let remedies = difference.facts.iter();
                let mut remedies = remedies.map(|(fact, ..)| statements::remedy(new, old, fact));
                if !remedies.any(|remedy| remedy == FactRemedy::Rebuild) {
                    self.altered.insert(id.clone());
                } else if !allows_drop
                    && old.kind() == ObjectKind::Column
                    && old.fact("generated").is_none()
                {
                    self.leave(
                        id,
                        "Add --allow-drop to replace its values by generated ones.",
                    );
                } else if holds_data(new, target) || !can_create(new) {
                    self.unchanged.insert(id.clone());
                    let remedy = if new.fact(COLUMN_ORDER).is_some() {
                        "A column stores its row type, whose fields are replicated by position. \
                         Recreate it in the publisher's order, and resync the tables that use it."
                    } else {
                        "Change it on the subscriber yourself, as the migration did."
                    };
                    self.leave(id, remedy);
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
            // An expression that exists no longer needs its casts.
            if (target.get(&id)).is_some_and(|one| one.notes.contains_key("cast")) {
                continue;
            }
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
                    ObjectKind::Other => source.get(&old.id).is_some_and(|new| !can_create(new)),
                    _ => false,
                };
                if self.dropped.contains(&old.id) || is_stored || follows_type && !is_dropped {
                    continue;
                }
                if source.get(&old.id).is_some() && needs_only_for_default(old, &id) {
                    if !self.left.contains_key(&old.id) {
                        self.released_domains.insert(old.id.clone());
                        self.altered.insert(old.id.clone());
                    }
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

    /// Adds the parts of created objects.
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
    }

    /// Holds back the objects whose statements would have an uncertain translation.
    fn hold_back_untranslated(&mut self, source: &CatalogSchema, target: &CatalogSchema) {
        for new in source.objects.values() {
            let Some(doubt) = new.translation_doubt() else {
                continue;
            };
            let (id, old) = (&new.id, target.get(&new.id));
            let is_altered = self.altered.contains(id);
            if !(self.created.contains(id)
                || is_altered && old.is_some_and(|old| new.has_other_text(old)))
            {
                continue;
            }
            self.hold_back(id, &doubt.describe_remedy());
            if old.is_some() {
                self.unchanged.insert(id.clone());
            }
            let is_permissive = |one: &CatalogObject| one.notes.contains_key("permissive");
            let waiting = match new.kind() {
                ObjectKind::Column => Vec::from_iter(&new.parent),
                // Without this restriction, they would show more rows than on the publisher.
                ObjectKind::Policy if !is_permissive(new) => source
                    .of_kind(ObjectKind::Policy)
                    .filter(|one| one.parent == new.parent && is_permissive(one))
                    .map(|one| &one.id)
                    .collect(),
                _ => Vec::new(),
            };
            for other in waiting {
                if self.created.contains(other) {
                    self.hold_back(other, &format!("It needs {id}."));
                }
            }
        }
    }

    fn hold_back(&mut self, id: &ObjectId, remedy: &str) {
        for selected in [&mut self.created, &mut self.altered, &mut self.dropped] {
            selected.remove(id);
        }
        self.leave(id, remedy);
    }

    /// Holds back whatever needs an object that is left.
    fn hold_back_dependents(&mut self, source: &CatalogSchema) {
        let absent = self.left.keys().filter(|id| !self.unchanged.contains(id));
        let mut queue = Vec::from_iter(absent.cloned());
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

fn can_create(object: &CatalogObject) -> bool {
    object.kind() != ObjectKind::Other || object.fact("definition").is_some()
}

/// Whether the object is a domain that can stop using `needed` by losing its default.
fn needs_only_for_default(object: &CatalogObject, needed: &ObjectId) -> bool {
    use ObjectKind::{Domain, Extension, Routine, Sequence};
    object.kind() == Domain
        && object.fact("default").is_some()
        && matches!(needed.kind, Extension | Routine | Sequence)
}

/// Whether both are functions, and some call fits both because of their default arguments.
fn share_a_call(first: &CatalogObject, second: &CatalogObject) -> bool {
    let both = [first, second];
    if both.iter().any(|one| !one.notes.contains_key("arguments"))
        || (&first.schema, first.note("unquoted")) != (&second.schema, second.note("unquoted"))
    {
        return false;
    }
    let required = both.map(|one| one.note("required arguments").parse().unwrap_or(usize::MAX));
    let count = required[0].max(required[1]);
    let [first, second] = both
        .map(|one| serde_json::from_str::<Vec<String>>(one.note("arguments")).unwrap_or_default());
    first.get(..count).is_some() && first.get(..count) == second.get(..count)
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

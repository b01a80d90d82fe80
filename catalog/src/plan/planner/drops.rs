//! Plans the drops, each after those of the objects that need it.

use std::collections::{BTreeMap, BTreeSet};

use super::{MigrationPlanner, PlanPhase};
use crate::object::{CatalogObject, ObjectId, ObjectKind};
use crate::plan::{StepAction, grants, statements};

impl<'a> MigrationPlanner<'a> {
    pub(super) fn plan_drops(&mut self) {
        let (source, target) = (self.source, self.target);
        for (new, old) in self.selection.renamed.clone() {
            if let Some((new, old)) = source.get(&new).zip(target.get(&old)) {
                let sql = statements::rename(old, new);
                self.push(PlanPhase::Early, &new.id, StepAction::Rename, sql);
            }
        }
        // Rows in the new shape have no value for a column that the source has dropped.
        for old in target.of_kind(ObjectKind::Column) {
            let stays = |id: &ObjectId| source.get(id).is_some();
            let is_extra = !stays(&old.id) && old.parent.as_ref().is_some_and(stays);
            if is_extra && !old.is_inherited() && self.loses_not_null(old) {
                let sql = statements::require(old, false, "");
                self.push(PlanPhase::Early, &old.id, StepAction::Require(false), sql);
            }
        }
        for id in self.selection.released_domains.clone() {
            let sql = format!("ALTER DOMAIN {} DROP DEFAULT", id.name);
            let action = StepAction::alter("default");
            self.push(PlanPhase::EarlyDrops, &id, action, sql);
        }
        if self.selection.dropped.is_empty() {
            return;
        }
        let (dependents, mut visited) = (target.dependents(), BTreeSet::new());
        let dropped = Vec::from_iter(
            self.selection
                .dropped
                .iter()
                .filter_map(|id| target.get(id)),
        );
        for old in dropped.into_iter().rev() {
            self.plan_drop(old, &dependents, &mut visited);
        }
    }

    /// Whether an extra column is required but has no value, and can stop being required.
    pub(super) fn loses_not_null(&self, old: &CatalogObject) -> bool {
        let has = |kind| self.target.get_part(&old.id, kind).is_some();
        if old.fact("not null").is_none()
            || old.fact("generated").is_some()
            || has(ObjectKind::Default)
        {
            return false;
        }
        let is_key =
            |one: &CatalogObject| one.note("index") == "key" && one.needs.contains(&old.id);
        self.selection.dropped.contains(&old.id)
            || !has(ObjectKind::Identity) && !self.target.objects.values().any(is_key)
    }

    /// Whether the object can go while rows in the old shape still arrive.
    pub(super) fn is_dropped_early(&self, old: &CatalogObject) -> bool {
        use ObjectKind::{Column, Composite, Default, Domain, Enum, Extension, Other, Table};
        let is_rebuilt = |id: &ObjectId| {
            self.selection.created.contains(id) || self.selection.superseded.contains(id)
        };
        let is_retyped = |id: &ObjectId| {
            let [new, old] = [self.source, self.target].map(|one| one.get(id)?.fact("type"));
            new.is_some() && new != old
        };
        match old.kind() {
            _ if is_rebuilt(&old.id) => true,
            Column => old.fact("generated").is_some(),
            Default => old.needs.iter().any(|id| is_rebuilt(id) || is_retyped(id)),
            ObjectKind::Routine => old.needs.iter().any(is_rebuilt),
            Table | Enum | Domain | Composite | Extension | Other => false,
            kind => kind != ObjectKind::Schema && kind != ObjectKind::Sequence,
        }
    }

    fn plan_drop(
        &mut self,
        old: &'a CatalogObject,
        dependents: &BTreeMap<&ObjectId, Vec<&'a CatalogObject>>,
        visited: &mut BTreeSet<&'a ObjectId>,
    ) {
        if !self.selection.dropped.contains(&old.id) || !visited.insert(&old.id) {
            return;
        }
        for dependent in dependents.get(&old.id).into_iter().flatten() {
            self.plan_drop(dependent, dependents, visited);
            // A column goes with its table, which must then go before the column's type.
            let table = dependent.parent.as_ref().and_then(|id| self.target.get(id));
            if let Some(table) = table.filter(|_| dependent.kind() == ObjectKind::Column) {
                self.plan_drop(table, dependents, visited);
            }
        }
        let whole = old.parent.as_ref().and_then(|id| self.target.get(id));
        let goes_with_whole = whole.is_some_and(|whole| {
            self.selection.dropped.contains(&whole.id)
                && match old.kind() {
                    ObjectKind::Column => old.fact("generated").is_none(),
                    ObjectKind::Default => {
                        !self.is_dropped_early(old) || whole.fact("type").is_none()
                    }
                    _ => false,
                }
        });
        if old.kind() == ObjectKind::DefaultPrivileges {
            for (action, sql) in grants::change(old, &old.grants, &old.initial_grants()) {
                self.push(PlanPhase::Early, &old.id, action, sql);
            }
        }
        if let Some(parent) = old.fact("partition of") {
            let place =
                |one: &'a CatalogObject| (one.fact("partition of"), one.fact("partition bound"));
            let mut tables = self.source.of_kind(ObjectKind::Table);
            if tables.any(|successor| place(successor) == place(old)) {
                let sql = format!("ALTER TABLE {parent} DETACH PARTITION {}", old.id.name);
                self.push(
                    PlanPhase::Detach,
                    &old.id,
                    StepAction::alter("partition of"),
                    sql,
                );
            }
        }
        let phase = match old.kind() {
            _ if self.is_dropped_early(old) => PlanPhase::EarlyDrops,
            ObjectKind::Default => PlanPhase::Defaults,
            _ => PlanPhase::LateDrops,
        };
        if !old.is_inherited()
            && !goes_with_whole
            && let Some(sql) = statements::drop(old)
        {
            self.push(phase, &old.id, StepAction::Drop, sql);
        }
    }
}

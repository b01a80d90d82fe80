//! Puts the statements of the selected objects in order.

mod drops;
mod links;

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::sql::quote::literal;

use super::StepAction::{self, Create};
use super::confinement::choose_sandbox;
use super::existing_rows::{fill_column, only_widens};
use super::selection::ObjectSelection;
use super::statements::{self, FactRemedy};
use super::{CopyNeed, MigrationPlan, MigrationStep, StepTiming, grants, properties};
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind, select_columns};

/// Steps run in this order, and within a phase in the order of their dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PlanPhase {
    Labels,
    EarlyDrops,
    /// A partition keeps the constraints that its parent still has at this point.
    Detach,
    Early,
    Attach,
    /// A default must let go of a function or sequence before that is dropped.
    Defaults,
    LateDrops,
    Late,
    /// These need the final columns, indexes and foreign keys.
    Last,
    Cutover,
}

impl PlanPhase {
    fn timing(self) -> StepTiming {
        match self {
            Self::Labels => StepTiming::First,
            Self::Detach | Self::EarlyDrops | Self::Early | Self::Attach => StepTiming::Early,
            Self::Defaults | Self::LateDrops | Self::Late | Self::Last => StepTiming::Late,
            Self::Cutover => StepTiming::Cutover,
        }
    }
}

pub(super) struct MigrationPlanner<'a> {
    source: &'a CatalogSchema,
    target: &'a CatalogSchema,
    selection: ObjectSelection,
    source_parts: BTreeMap<&'a ObjectId, Vec<&'a CatalogObject>>,
    /// The phase in which each planned object is created.
    planned: BTreeMap<&'a ObjectId, PlanPhase>,
    steps: Vec<(PlanPhase, MigrationStep)>,
    roles: BTreeSet<String>,
}

impl<'a> MigrationPlanner<'a> {
    pub(super) fn new(
        source: &'a CatalogSchema,
        target: &'a CatalogSchema,
        selection: ObjectSelection,
    ) -> Self {
        Self {
            source,
            target,
            selection,
            source_parts: source.parts(),
            planned: BTreeMap::new(),
            steps: Vec::new(),
            roles: BTreeSet::new(),
        }
    }

    pub(super) fn plan(mut self) -> MigrationPlan {
        let released = self.release_typed_tables();
        self.plan_drops();
        let (source, selection) = (self.source, &self.selection);
        let touched = selection.created.iter().chain(&selection.altered);
        let mut touched = Vec::from_iter(touched.filter_map(|id| source.get(id)));
        // The index of a partitioned table adopts those of its partitions, so they come first.
        let adoption = links::AdoptionOrder::new(source, self.target, &selection.dropped);
        touched.sort_by_cached_key(|object| match object.kind() {
            ObjectKind::Column => (
                object.kind(),
                object.parent.clone(),
                object.position(),
                None,
            ),
            kind => (kind, None, -object.position(), adoption.rank(object)),
        });
        for object in touched {
            self.plan_object(object);
        }
        self.bind_typed_tables(&released);
        self.attach_indexes();
        self.steps.sort_by_key(|(phase, _)| *phase);
        MigrationPlan {
            steps: self.steps.into_iter().map(|(_, step)| step).collect(),
            left: self.selection.left.into_iter().collect(),
            roles: self.roles,
        }
    }

    fn push(
        &mut self,
        phase: PlanPhase,
        object: &ObjectId,
        action: StepAction,
        sql: String,
    ) -> &mut MigrationStep {
        let source = self.source;
        let step = MigrationStep {
            sandbox: (source.get(object))
                .and_then(|one| choose_sandbox(one, &action, &sql, source)),
            object: object.clone(),
            action,
            sql,
            timing: phase.timing(),
            copy: None,
            on_empty_table: None,
        };
        let place = self.steps.len();
        self.steps.push((phase, step));
        &mut self.steps[place].1
    }

    /// Plans what the object needs and then the object itself. Returns the phase that creates it.
    fn plan_object(&mut self, new: &'a CatalogObject) -> PlanPhase {
        if let Some(phase) = self.planned.get(&new.id) {
            return *phase;
        }
        let is_created = self.selection.created.contains(&new.id);
        if !is_created && !self.selection.altered.contains(&new.id) {
            return PlanPhase::Early;
        }
        self.planned.insert(&new.id, PlanPhase::Early);
        let columns = self.columns(new);
        let mut needs = Vec::from_iter(&new.needs);
        if is_created {
            let of_columns = columns.iter().flat_map(|column| &column.needs);
            needs.extend(of_columns.filter(|id| id.kind != ObjectKind::Column));
        }
        needs.retain(|id| id.kind != new.kind() || !new.is_inherited());
        let mut phase = self.first_phase(new);
        for need in needs.into_iter().filter_map(|id| self.source.get(id)) {
            phase = phase.max(self.plan_object(need));
        }
        let old = self.target.get(&new.id).filter(|_| !is_created);
        match old {
            Some(old) if old.is_inherited() && self.is_detached(new) => {
                let mut detached = old.clone();
                detached.notes.remove("inherited");
                self.plan_facts(new, &detached, phase);
            }
            Some(old) if self.selection.released_domains.contains(&old.id) => {
                let mut released = old.clone();
                released.facts.remove("default");
                self.plan_facts(new, &released, phase);
            }
            Some(old) => self.plan_facts(new, old, phase),
            None => {
                self.planned.insert(&new.id, phase);
                self.plan_creation(new, &columns, phase);
            }
        }
        self.planned[&new.id]
    }

    fn columns(&self, table: &CatalogObject) -> Vec<&'a CatalogObject> {
        select_columns(self.source_parts.get(&table.id))
    }

    /// The table, view or domain that the object belongs to.
    fn whole(&self, part: &CatalogObject) -> Option<&'a CatalogObject> {
        let parent = self.source.get(part.parent.as_ref()?)?;
        Some(self.whole(parent).unwrap_or(parent))
    }

    /// Whether the object's table has no parent yet that would pass the object down.
    fn is_detached(&self, part: &CatalogObject) -> bool {
        self.whole(part)
            .is_some_and(|table| self.changes_parent(table))
    }

    fn changes_parent(&self, table: &CatalogObject) -> bool {
        let old = self.target.get(&table.id);
        let facts = ["partition of", "partition bound", "inherits"];
        let moves = |old: &CatalogObject| facts.iter().any(|one| old.fact(one) != table.fact(one));
        table.kind() == ObjectKind::Table && old.is_none_or(moves)
    }

    /// Whether the object's table, or a partitioned table above it, is yet to be attached.
    fn is_below_detached(&self, part: &CatalogObject) -> bool {
        let mut tables = self
            .whole(part)
            .into_iter()
            .flat_map(|one| self.source.ancestors(&one.id));
        tables.any(|table| self.changes_parent(table))
    }

    /// A constraint or default of an existing table waits for the rows that are on their way.
    fn first_phase(&self, new: &CatalogObject) -> PlanPhase {
        let is_new = |whole: &CatalogObject| self.selection.created.contains(&whole.id);
        match new.kind() {
            ObjectKind::ForeignKey => PlanPhase::Late,
            ObjectKind::View | ObjectKind::MaterializedView
                if (self.selection.dropped)
                    .contains(&ObjectId::new(ObjectKind::Table, &new.id.name)) =>
            {
                PlanPhase::Late
            }
            // A table that is attached later would get an index too.
            _ if new.fact("invalid").is_some() => PlanPhase::Late,
            ObjectKind::Trigger if new.is_inherited() => PlanPhase::Attach,
            // The source's rows may violate it.
            _ if new.fact("not valid").is_some() && !new.is_inherited() => PlanPhase::Late,
            _ if self.whole(new).is_some_and(is_new) => PlanPhase::Early,
            _ if new.is_inherited() && self.is_below_detached(new) => PlanPhase::Early,
            ObjectKind::Default => PlanPhase::Defaults,
            ObjectKind::Identity
            | ObjectKind::Constraint
            | ObjectKind::DomainConstraint
            | ObjectKind::Index => PlanPhase::Late,
            _ => PlanPhase::Early,
        }
    }

    fn plan_creation(
        &mut self,
        new: &'a CatalogObject,
        columns: &[&CatalogObject],
        phase: PlanPhase,
    ) {
        let is_passed_down = new.is_inherited()
            && !new.notes.contains_key("index")
            && (new.kind() == ObjectKind::Trigger || !self.is_detached(new));
        let mut blank = new.clone();
        blank
            .facts
            .retain(|fact, _| !statements::is_set_afterwards(fact));
        blank.grants = new.initial_grants();
        match (new.kind(), &new.parent) {
            (ObjectKind::Column, Some(table)) if self.selection.created.contains(table) => {
                // CREATE TABLE has set these.
                let facts = new
                    .facts
                    .iter()
                    .filter(|(fact, _)| fact.starts_with("not null") && *fact != "not null comment")
                    .filter(|_| new.fact("not null") == Some("true"));
                blank
                    .facts
                    .extend(facts.map(|(fact, value)| (fact.clone(), value.clone())));
            }
            _ if is_passed_down => {}
            (ObjectKind::Column, Some(_)) if new.note("fill") == " GENERATED" => {
                self.plan_identity_column(new, phase);
                return;
            }
            (ObjectKind::Column, Some(table)) => self.plan_column(new, table, phase),
            (ObjectKind::Table, _) => {
                let parents = statements::list_note(new, "inherits");
                let sql = statements::create_table(new, columns, &parents, self.source);
                self.push(phase, &new.id, Create, sql).copy =
                    Some(CopyNeed::NewTable(new.id.clone()));
            }
            // The target's description has no member of an extension, which must not be replaced.
            (ObjectKind::Routine, _) => {
                let definition = new.fact("definition").unwrap_or_default();
                let sql = definition.replacen("CREATE OR REPLACE ", "CREATE ", 1);
                self.push(phase, &new.id, Create, sql);
            }
            _ => {
                if let Some(sql) = statements::create(new) {
                    self.push(phase, &new.id, Create, sql);
                }
            }
        }
        let roles = serde_json::from_str::<Vec<String>>(new.note("roles"));
        self.roles.extend(roles.unwrap_or_default());
        self.plan_facts(new, &blank, phase);
        self.add_doomed_columns(new, phase);
    }

    /// A new partition can be attached only with the columns that its parent has yet to lose.
    fn add_doomed_columns(&mut self, new: &CatalogObject, phase: PlanPhase) {
        let (source, target) = (self.source, self.target);
        let Some(parent) = source
            .ancestors(&new.id)
            .find(|one| target.get(&one.id).is_some())
        else {
            return;
        };
        if parent.id == new.id {
            return;
        }
        for old in target.of_kind(ObjectKind::Column) {
            let is_extra = old.parent.as_ref() == Some(&parent.id) && source.get(&old.id).is_none();
            let is_dropped = self.selection.dropped.contains(&old.id);
            if is_extra && !(is_dropped && self.is_dropped_early(old)) {
                let stays_required = old.fact("not null").is_some() && !self.loses_not_null(old);
                let (table, column) = (&new.id.name, statements::define_column(old));
                let not_null = if stays_required { " NOT NULL" } else { "" };
                let sql = format!("ALTER TABLE {table} ADD {column}{not_null}");
                self.push(phase, &new.id, StepAction::alter("columns"), sql);
            }
        }
    }

    fn plan_column(&mut self, new: &CatalogObject, table: &ObjectId, phase: PlanPhase) {
        let add = format!(
            "ALTER TABLE {} ADD {}",
            table.name,
            statements::define_column(new)
        );
        if new.fact("generated").is_some() {
            self.push(phase, &new.id, Create, add);
            return;
        }
        // A replicated command knows what the existing rows got.
        if let Some(fill) = new.notes.get("fill") {
            self.push(phase, &new.id, Create, format!("{add}{fill}"));
            if !fill.is_empty() {
                self.drop_filling_default(new, table);
            }
            return;
        }
        let (value, mut copy) = fill_column(new, table, self.source);
        // PostgreSQL appends a new column. One that precedes an existing column had another name.
        let columns = self.source.get(table).map(|table| self.columns(table));
        let was_renamed = columns
            .into_iter()
            .flatten()
            .any(|other| other.position() > new.position() && self.target.get(&other.id).is_some());
        if was_renamed || self.selection.suspects.contains(&new.id) {
            copy = Some(CopyNeed::UnknownValues(table.clone()));
        }
        // Without a default, the rows would get that of the column's domain.
        let null = new.notes.get("domain").map(|_| "NULL".to_owned());
        let Some(value) = value.map(literal).or(null) else {
            self.push(phase, &new.id, Create, add).copy = copy;
            return;
        };
        // The default also fills the rows that were inserted in the old shape and are on their way.
        let sql = format!("{add} DEFAULT {value}");
        self.push(phase, &new.id, Create, sql).copy = copy;
        self.drop_filling_default(new, table);
    }

    /// Adds a column together with its identity, which numbers the existing rows.
    fn plan_identity_column(&mut self, new: &CatalogObject, phase: PlanPhase) {
        let Some(identity) = self.source.get_part(&new.id, ObjectKind::Identity) else {
            return;
        };
        self.planned.insert(&identity.id, phase);
        let name = new.fact("not null name");
        let sql = format!(
            "ALTER TABLE {} ADD {}{} NOT NULL {}",
            new.note("table"),
            statements::define_column(new),
            name.map_or_else(String::new, |name| format!(" CONSTRAINT {name}")),
            statements::define_identity(identity)
        );
        self.push(phase, &new.id, Create, sql);
    }

    fn drop_filling_default(&mut self, new: &CatalogObject, table: &ObjectId) {
        if self.source.get_part(&new.id, ObjectKind::Default).is_none() {
            let sql = format!(
                "ALTER TABLE {} ALTER {} DROP DEFAULT",
                table.name,
                new.note("local")
            );
            self.push(
                PlanPhase::Defaults,
                &new.id,
                StepAction::alter("default"),
                sql,
            );
        }
    }

    fn plan_facts(&mut self, new: &CatalogObject, old: &CatalogObject, phase: PlanPhase) {
        let id = &new.id;
        if new.kind() == ObjectKind::Table {
            for (action, sql) in statements::detach(new, old) {
                self.push(PlanPhase::Detach, id, action, sql);
            }
        }
        let mut facts = Vec::from_iter(BTreeSet::from_iter(
            new.facts.keys().chain(old.facts.keys()),
        ));
        facts.retain(|fact| new.fact(fact) != old.fact(fact));
        facts.retain(|fact| *fact != "not null" || !self.inherits_nullability(new));
        // A function gets its owner before it can become SECURITY DEFINER.
        facts.sort_by_key(|fact| match fact.as_str() {
            "owner" | "sequence" | "type" => 0,
            "not null comment" => 2,
            _ => 1,
        });
        for fact in facts.into_iter().map(String::as_str) {
            let FactRemedy::Alter(statements) = statements::remedy(new, old, fact) else {
                continue;
            };
            let phase = match (fact, new.fact(fact)) {
                ("type", Some(_)) if !statements.is_empty() => {
                    self.plan_type(new, old);
                    continue;
                }
                ("owned by", Some(column)) if !self.will_have_column(column) => continue,
                ("partition of", Some(parent)) if !self.will_be_partitioned(parent) => continue,
                ("labels", _) => PlanPhase::Labels,
                ("owned by" | "partition of" | "partition bound" | "inherits", _) => {
                    PlanPhase::Attach
                }
                ("not null", Some(_)) if new.is_inherited() && self.is_detached(new) => phase,
                ("not null", Some(_)) if new.kind() == ObjectKind::Column => PlanPhase::Late,
                ("not null", Some(_)) if self.target.get(id).is_some() => PlanPhase::Late,
                ("enabled", Some("ENABLE ALWAYS" | "ENABLE REPLICA")) => PlanPhase::Cutover,
                ("internal triggers", _) if properties::has_replica_triggers(new) => {
                    PlanPhase::Cutover
                }
                ("internal triggers", _) => PlanPhase::Last,
                ("not null comment", _) if old.fact("not null").is_none() => PlanPhase::Late,
                ("not null no inherit", None) => PlanPhase::Late,
                // Another index of the table may take its place.
                ("clustered", None) => PlanPhase::EarlyDrops,
                ("owner", Some(owner)) => {
                    self.roles.insert(owner.to_owned());
                    phase
                }
                _ => phase,
            };
            for sql in statements {
                self.push(phase, id, statements::name_action(new, old, fact), sql);
            }
        }
        let granted = new
            .grants
            .difference(&old.grants)
            .map(|grant| grant.grantee.clone());
        self.roles.extend(granted.filter(|role| role != "PUBLIC"));
        for (action, sql) in grants::change(new, &old.grants, &new.grants) {
            self.push(phase, id, action, sql);
        }
    }

    fn will_be_partitioned(&self, name: &str) -> bool {
        let old = self.target.get(&ObjectId::new(ObjectKind::Table, name));
        old.is_none_or(|table| table.fact("partition key").is_some())
    }

    fn will_have_column(&self, name: &str) -> bool {
        let id = ObjectId::new(ObjectKind::Column, name);
        self.target.get(&id).is_some() || self.selection.created.contains(&id)
    }

    /// Whether the column's NOT NULL changes together with that of its parent table's column.
    fn inherits_nullability(&self, column: &CatalogObject) -> bool {
        let Some(table) = self.whole(column).filter(|_| !self.is_detached(column)) else {
            return false;
        };
        let partitioned = table.fact("partition of").map(str::to_owned);
        let mut parents = partitioned
            .into_iter()
            .chain(statements::list(table, "inherits"));
        parents.any(|parent| {
            let id = ObjectId::new(
                ObjectKind::Column,
                format!("{parent}.{}", column.note("local")),
            );
            let [new, old] = [self.source, self.target].map(|one| one.get(&id)?.fact("not null"));
            new != old && new == column.fact("not null")
        })
    }

    /// The source may have converted the values with any expression, so they are copied again.
    fn plan_type(&mut self, new: &CatalogObject, old: &CatalogObject) {
        let [wanted, present] = [new, old].map(|column| column.fact("type").unwrap_or_default());
        if only_widens(present, wanted) || new.fact("generated").is_some() {
            let sql = statements::retype(new, None);
            self.push(PlanPhase::Early, &new.id, StepAction::alter("type"), sql);
            return;
        }
        // A partition that is yet to be dropped changes its type too, and its default may not.
        let (source, target) = (self.source, self.target);
        for table in target.of_kind(ObjectKind::Table) {
            let is_below = || {
                target
                    .ancestors(&table.id)
                    .any(|one| Some(&one.id) == new.parent.as_ref())
            };
            if source.get(&table.id).is_none() && is_below() {
                let name = format!("{}.{}", table.id.name, new.note("local"));
                let default = target.get(&ObjectId::new(ObjectKind::Default, name));
                if let Some(sql) = default.and_then(statements::drop) {
                    self.push(PlanPhase::Early, &new.id, StepAction::alter("default"), sql);
                }
            }
        }
        let sql = statements::retype(new, Some(&format!("{}::text", new.note("local"))));
        let step = self.push(PlanPhase::Early, &new.id, StepAction::alter("type"), sql);
        step.copy = new.parent.clone().map(CopyNeed::UnknownValues);
        step.on_empty_table = Some(statements::retype(new, Some("NULL")));
    }
}

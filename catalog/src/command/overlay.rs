//! Builds the description that the subscriber should have: its own, with a command's objects.

use std::collections::{BTreeSet, HashMap};

use walbraid_schemas::Stop;
use walbraid_schemas::ddl::{
    ChangeSubject, DescriptionReason, ObjectAddress, ObjectDescription, PublicationMove,
};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote::{identifier, literal};

use super::{
    CommandPlan, CommandPlanner, CommandStep, ObjectLabel, StepFailure, split_identifier, whole_id,
};
use crate::object::{
    CatalogObject, CatalogSchema, EXPRESSION_FACTS, OPERATORS, ObjectId, ObjectKind,
};
use crate::plan::confinement::choose_sandbox;
use crate::plan::{StepAction, statements};
use crate::translation::NOT_EVALUATED;

type DescribedObjects<'a> = Vec<(&'a ObjectDescription, CatalogObject)>;

/// The wanted description while it is being built.
pub(super) struct SchemaOverlay<'a> {
    planner: &'a CommandPlanner<'a>,
    /// The subscriber's description, changed where `plan` or `last` has a step of its own.
    pub(super) target: CatalogSchema,
    pub(super) source: CatalogSchema,
    pub(super) plan: CommandPlan,
    /// Steps that follow those of the migration planner.
    pub(super) last: Vec<CommandStep>,
}

impl<'a> SchemaOverlay<'a> {
    /// `provisional` are the tables that were created for this command before it was described.
    pub(super) fn build(
        planner: &'a CommandPlanner<'a>,
        target: CatalogSchema,
        provisional: &BTreeSet<TableName>,
    ) -> Result<Self, Stop> {
        let mut overlay = Self {
            planner,
            source: target.clone(),
            target,
            plan: CommandPlan::default(),
            last: Vec::new(),
        };
        let mut all = Vec::from_iter(planner.subjects().map(|one| (one, planner.convert(one))));
        link(&mut all);
        for (subject, described) in all {
            let is_provisional = provisional.contains(&subject.table_name());
            overlay.add_subject(subject, described, is_provisional)?;
        }
        Ok(overlay)
    }

    fn add_subject(
        &mut self,
        subject: &ChangeSubject,
        mut described: DescribedObjects<'_>,
        is_provisional: bool,
    ) -> Result<(), Stop> {
        described.retain(|(_, object)| object.kind() != ObjectKind::Policy);
        described.sort_by_key(|(_, object)| (object.parent.is_some(), object.kind()));
        let whole = described.first().map(|(_, object)| object);
        let whole = whole.filter(|object| object.parent.is_none());
        let id = whole.map_or_else(|| whole_id(subject), |one| one.id.clone());
        let is_complete = subject.is_new
            || subject.moves == Some(PublicationMove::Joins)
            || subject.target.is_some() && subject.target != subject.former_target;
        match (whole, self.target.get(&id)) {
            (Some(new), Some(old)) if subject.is_new && !is_provisional => {
                let (planner, plan) = (self.planner, &mut self.plan);
                if planner.keeps_merged(subject, &described, (new, old), &self.target)? {
                    return Ok(());
                }
                planner.adopt(subject, &described, (new, old), &self.target, plan)?;
            }
            (_, Some(_)) => {}
            (Some(_), None) if is_complete || !subject.is_table() => {}
            (_, None) => return Ok(()),
        }
        if subject.is_table() && !self.has_parent(whole.or(self.target.get(&id))) {
            let is_sent_as_root = subject.target.as_ref() != Some(&subject.table_name());
            if is_sent_as_root && subject.target.is_some() && self.target.get(&id).is_none() {
                return Ok(());
            }
            for (_, object) in &mut described {
                object.notes.remove("inherited");
                object.facts.remove("attached to");
                object.facts.remove("partition of");
                object.facts.remove("partition bound");
            }
        }
        let present: BTreeSet<ObjectId> = described.iter().map(|(_, one)| one.id.clone()).collect();
        for (description, new) in described {
            let is_whole = new.parent.is_none();
            if !self.add_object(subject, description, new, &present)? && is_whole {
                break;
            }
        }
        Ok(())
    }

    /// False if the table is a partition, but the subscriber has no partitioned table above it.
    fn has_parent(&self, table: Option<&CatalogObject>) -> bool {
        let parent = table.and_then(CatalogObject::partition_parent);
        parent.is_none_or(|id| match self.source.get(&id) {
            Some(parent) => parent.fact("partition key").is_some(),
            None => self.planner.subjects().any(|one| {
                whole_id(one) == id && (one.is_new || one.moves == Some(PublicationMove::Joins))
            }),
        })
    }

    /// Returns false if the object is not carried.
    fn add_object(
        &mut self,
        subject: &ChangeSubject,
        description: &ObjectDescription,
        mut new: CatalogObject,
        present: &BTreeSet<ObjectId>,
    ) -> Result<bool, Stop> {
        let old = self.target.get(&new.id).cloned();
        new.adapt_facts(old.as_ref(), self.planner.rules.major);
        if let Some(old) = &old {
            new.settle_doubt(old);
        }
        let is_needed = description.reason == DescriptionReason::Needed;
        let stays = match new.kind() {
            ObjectKind::Routine | ObjectKind::Enum => false,
            ObjectKind::Default | ObjectKind::Identity => {
                (new.parent.as_ref()).is_some_and(|column| self.target.get(column).is_some())
            }
            _ => old.is_some(),
        };
        if is_needed && stays {
            self.attach_sequence(&new, old.as_ref());
            return Ok(true);
        }
        if let Some(old) = &old
            && !self.planner.may_replace(subject, &new, old)?
        {
            return Ok(false);
        }
        if new.kind() == ObjectKind::Column {
            for kind in [ObjectKind::Default, ObjectKind::Identity] {
                let id = ObjectId::new(kind, &new.id.name);
                if !present.contains(&id) {
                    self.source.objects.remove(&id);
                }
            }
            if !subject.is_table() && (old.is_none() || subject.kind == "VIEW") {
                return Ok(true);
            }
        }
        let runs_nothing_new = old.as_ref().is_some_and(|old| {
            let mut facts = EXPRESSION_FACTS.into_iter().chain(["inherits", "type"]);
            facts.all(|fact| old.fact(fact) == new.fact(fact))
        });
        let is_inherited_trigger = new.kind() == ObjectKind::Trigger && new.is_inherited();
        let needs_admission =
            !runs_nothing_new && !is_inherited_trigger || new.translation_doubt().is_some();
        if needs_admission
            && !self
                .planner
                .admits(subject, (description, &new), &mut self.plan)?
        {
            return Ok(false);
        }
        self.keep_local_facts(&mut new, old.as_ref());
        match &old {
            Some(old) => self.alter_in_place(subject, description, &mut new, old),
            None if new.kind() == ObjectKind::Column => self.fill(subject, description, &mut new),
            None if new.kind() == ObjectKind::Routine => self.protect_definer(&new),
            None if self.planner.rules.is_two_way
                && matches!(new.kind(), ObjectKind::Sequence | ObjectKind::Identity) =>
            {
                let reason = "it has the same values on both nodes; give each node its own range";
                let object = format!("a range for {}", new.id);
                self.plan
                    .uncompared_reports
                    .push((object, reason.to_owned()));
            }
            None => {}
        }
        self.source.objects.insert(new.id.clone(), new);
        Ok(true)
    }

    /// A sequence that another table uses can arrive before the table that owns it.
    fn attach_sequence(&mut self, new: &CatalogObject, old: Option<&CatalogObject>) {
        let (Some(column), Some(old)) = (new.fact("owned by"), old) else {
            return;
        };
        let id = ObjectId::new(ObjectKind::Column, column);
        if old.fact("owned by").is_some() || self.source.get(&id).is_none() {
            return;
        }
        let alter = format!("ALTER SEQUENCE {}", new.id.name);
        let sql = format!("{alter} OWNED BY {column}");
        let mut step = CommandStep::new(&new.id, sql.clone(), StepFailure::Report);
        // Both must have the same owner. The table has its own by then, if that can be assigned.
        if let Some(owner) = new.fact("owner") {
            let with_owner = format!("{alter} OWNER TO {owner}; {sql}");
            step.statements.insert(0, with_owner);
        }
        self.last.push(step);
    }

    /// The owner is carried if it can be. Row-level security follows with the access rules.
    fn keep_local_facts(&mut self, new: &mut CatalogObject, old: Option<&CatalogObject>) {
        let object = ObjectLabel::from(&new.id);
        let own_role = identifier(&self.planner.rules.role);
        let present = old.and_then(|old| old.fact("owner")).unwrap_or(&own_role);
        let follows_table = new.fact("owned by").is_some();
        if let Some(owner) = new
            .fact("owner")
            .filter(|one| *one != present && !follows_table)
        {
            let object = object.to_aspect("the owner of");
            let sql = format!("ALTER {} OWNER TO {owner}", statements::reference(new));
            self.last
                .push(CommandStep::new(object, sql, StepFailure::Report));
        }
        for fact in ["owner", "row security", "forced row security"] {
            let present = old.and_then(|old| old.fact(fact));
            let is_described = fact == "owner" || self.planner.change.access.is_some();
            if !is_described && new.fact(fact) != present {
                let reason = "row-level security needs a later producer and capture".to_owned();
                self.plan.report(object.clone(), reason);
            }
            set_fact(new, fact, present);
        }
        // A table can own a sequence only if both have one owner.
        let table = ObjectId::new(ObjectKind::Table, new.note("table"));
        if let Some(table) = self.target.get(&table).filter(|_| follows_table) {
            set_fact(new, "owner", table.fact("owner"));
        }
    }

    /// Changes what the migration planner would rebuild, because other objects may depend on it.
    fn alter_in_place(
        &mut self,
        subject: &ChangeSubject,
        description: &ObjectDescription,
        new: &mut CatalogObject,
        old: &CatalogObject,
    ) {
        let (id, name) = (new.id.clone(), new.id.name.clone());
        let differs = |fact: &str| new.fact(fact).filter(|one| Some(*one) != old.fact(fact));
        let step = |sql: String, failure: StepFailure| CommandStep::new(&id, sql, failure);
        let planner = self.planner;
        let confined = |sql: String, failure: StepFailure| {
            let mut step = step(sql, failure);
            planner.confine(&mut step, new, false);
            step
        };
        let mut kept = vec!["partition key", "signature", "query"];
        kept.extend(new.fact("query").map(|_| OPERATORS));
        match new.kind() {
            ObjectKind::View if differs("query").or(differs(OPERATORS)).is_some() => {
                let query = new.fact("query").unwrap_or_default();
                let sql = format!("CREATE OR REPLACE VIEW {name} AS\n{query}");
                self.plan.steps.push(confined(sql, StepFailure::Report));
                // The statement resets them.
                (self.target.objects.get_mut(&id)).map(|view| view.facts.remove("options"));
            }
            ObjectKind::Extension
                if !subject.is_new && new.note("version") != old.note("version") =>
            {
                let sql = format!(
                    "ALTER EXTENSION {name} UPDATE TO {}",
                    literal(new.note("version"))
                );
                self.plan.steps.push(confined(sql, StepFailure::Report));
            }
            ObjectKind::Composite => {
                let [wanted, mut present] =
                    [&*new, old].map(|one| statements::list(one, "attributes"));
                for (wanted, present) in wanted.iter().zip(&mut present) {
                    if let Some((attribute, sql)) = split_identifier(wanted)
                        && wanted != present
                        && present.starts_with(attribute)
                    {
                        let sql =
                            format!("ALTER TYPE {name} ALTER ATTRIBUTE {attribute} TYPE{sql}");
                        let mut step = step(sql, StepFailure::Stop);
                        step.rechecked = Some(name.clone());
                        step.column = Some(attribute.to_owned());
                        self.plan.steps.push(step);
                        present.clone_from(wanted);
                    }
                }
                let attributes = if wanted == present {
                    new.fact("attributes").map(str::to_owned)
                } else {
                    serde_json::to_string(&present).ok()
                };
                if let Some(composite) = self.target.objects.get_mut(&id) {
                    set_fact(composite, "attributes", attributes.as_deref());
                }
            }
            ObjectKind::Column => {
                if let Some((expression, storage)) =
                    differs("generated").and_then(|one| one.rsplit_once(' '))
                {
                    kept.push("generated");
                    if storage == "VIRTUAL" || self.planner.is_rewritten() {
                        let (table, local) = (new.note("table"), new.note("local"));
                        let sql = format!(
                            "ALTER TABLE {table} ALTER {local} SET EXPRESSION AS {expression}"
                        );
                        let action = StepAction::alter("generated");
                        let sandbox = choose_sandbox(new, &action, &sql, &self.source);
                        let mut step = step(sql, StepFailure::Stop);
                        step.bypass = planner.trusts(subject).then(String::new);
                        step.sandbox = sandbox;
                        // PostgreSQL checks the column's dependents again, as for a new type.
                        step.rechecked = Some(table.to_owned());
                        step.column = Some(local.to_owned());
                        self.last.push(step);
                    }
                }
                // Someone added it by hand, with another value for the existing rows.
                let is_new = description.reason == DescriptionReason::New && !subject.is_new;
                if is_new && new.note("missing value") != old.note("missing value") {
                    self.plan.copies.insert(subject.table_name());
                }
            }
            ObjectKind::Table if new.fact("partition of") == old.fact("partition of") => {
                kept.push("partition bound");
            }
            ObjectKind::Sequence | ObjectKind::Identity
                if self.planner.rules.is_two_way && differs("definition").is_some() =>
            {
                kept.push("definition");
                let reason = "in two-way replication, each node has its own range".to_owned();
                self.plan.report(&id, reason);
            }
            _ => {}
        }
        for fact in kept {
            set_fact(new, fact, old.fact(fact));
        }
    }

    /// Notes how a new column gets the values of the existing rows.
    fn fill(
        &mut self,
        subject: &ChangeSubject,
        description: &ObjectDescription,
        column: &mut CatalogObject,
    ) {
        if description.reason != DescriptionReason::New
            && self.target.get(&whole_id(subject)).is_some()
        {
            self.plan.copies.insert(subject.table_name());
        }
        // A partitioned table has no rows, so only its partitions know the value.
        let namesakes = self.planner.subjects().flat_map(|one| &one.objects);
        let value = namesakes
            .filter(|one| {
                subject.is_partitioned && one.notes.get("local") == column.notes.get("local")
            })
            .chain([description])
            .find_map(|one| one.notes.get("missing value"));
        let part = |kind: ObjectKind| {
            let mut parts = subject.objects.iter();
            parts.find(|one| one.kind == kind.name() && one.name == description.name)
        };
        let is_rewritten = self.planner.is_rewritten() || subject.is_unlogged;
        let clause = match (value, part(ObjectKind::Default), part(ObjectKind::Identity)) {
            (Some(value), ..) => format!(" DEFAULT {}", literal(value)),
            // The rewrite's checksum then differs, and the table is copied.
            (None, Some(default), _) if default.notes.contains_key(NOT_EVALUATED) => {
                " DEFAULT NULL".to_owned()
            }
            (None, Some(default), _) if is_rewritten => {
                format!(
                    " DEFAULT {}",
                    default.facts.get("definition").map_or("NULL", |one| one)
                )
            }
            (None, _, Some(_)) if is_rewritten => " GENERATED".to_owned(),
            _ if column.notes.contains_key(NOT_EVALUATED) => " DEFAULT NULL".to_owned(),
            _ if column.notes.contains_key("domain") && !is_rewritten => " DEFAULT NULL".to_owned(),
            _ => String::new(),
        };
        column.notes.insert("fill".to_owned(), clause);
    }

    /// Anybody could otherwise act as the function's owner, although grants may be only reported.
    fn protect_definer(&mut self, new: &CatalogObject) {
        let definition = new.fact("definition").unwrap_or_default();
        let head = definition.split("\nAS ").next().unwrap_or_default();
        if head.contains(" SECURITY DEFINER") {
            let sql = format!("REVOKE EXECUTE ON ROUTINE {} FROM PUBLIC", new.id.name);
            self.last
                .push(CommandStep::new(&new.id, sql, StepFailure::ReportIfPresent));
            if self.planner.change.access.is_none() {
                let reason = "nobody is granted a new SECURITY DEFINER function".to_owned();
                self.plan.report(
                    ObjectLabel::from(&new.id).to_aspect("the grants on"),
                    reason,
                );
            }
        }
    }
}

impl<'a> CommandPlanner<'a> {
    fn is_rewritten(&self) -> bool {
        self.subjects().any(|subject| subject.checksum.is_some())
    }

    /// The subject's objects, without the facts that the subscriber's version lacks.
    pub(super) fn convert(&self, subject: &'a ChangeSubject) -> DescribedObjects<'a> {
        let convert = |one| Some((one, self.convert_one(subject, one)?));
        subject.objects.iter().filter_map(convert).collect()
    }

    pub(super) fn convert_one(
        &self,
        subject: &ChangeSubject,
        one: &ObjectDescription,
    ) -> Option<CatalogObject> {
        let names = (one.kind.as_str(), one.schema.as_str(), one.name.as_str());
        let mut object = CatalogObject::from_row(names, one.facts.clone(), one.notes.clone())?;
        object.grants = object.initial_grants();
        object.parent = match object.kind() {
            ObjectKind::Default | ObjectKind::Identity => {
                Some(ObjectId::new(ObjectKind::Column, &one.name))
            }
            _ => one.parent.map(|_| whole_id(subject)),
        };
        if self.rules.major < 18 {
            object.facts.retain(|fact, value| {
                fact != "not null name" && (&**fact, &**value) != ("not null", "NOT VALID")
            });
            object.notes.remove("not null name");
        }
        if self.rules.major < 15 && object.kind() == ObjectKind::Sequence {
            object.facts.remove("unlogged");
        }
        Some(object)
    }
}

/// Gives each object its parent, and the described objects that it needs.
fn link(all: &mut [(&ChangeSubject, DescribedObjects<'_>)]) {
    let described = all.iter().flat_map(|(_, described)| described);
    let ids: HashMap<ObjectAddress, ObjectId> = described
        .map(|(description, object)| (description.address, object.id.clone()))
        .collect();
    for (description, object) in all.iter_mut().flat_map(|(_, described)| described) {
        let needs = description.needs.iter().filter_map(|one| ids.get(one));
        object.needs = needs.chain(&object.parent).cloned().collect();
    }
}

fn set_fact(object: &mut CatalogObject, fact: &str, value: Option<&str>) {
    match value {
        Some(value) => object.facts.insert(fact.to_owned(), value.to_owned()),
        None => object.facts.remove(fact),
    };
}

//! Turns the migration planner's statements into the steps of a command.

use std::collections::BTreeSet;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::overlay::SchemaOverlay;
use super::{CommandPlan, CommandPlanner, CommandStep, StepFailure, unquote_table};
use crate::deferred::DeferredStatement;
use crate::object::{CatalogObject, CatalogSchema, ObjectKind, select_columns};
use crate::plan::confinement::choose_sandbox;
use crate::plan::{MigrationPlan, MigrationStep, StepAction, StepTiming, statements};

impl CommandPlanner<'_> {
    /// The steps that make `target`, the subscriber's description of the subjects, agree with the
    /// command. `provisional` are the tables that were already created for this command.
    pub fn plan_objects(
        &self,
        target: CatalogSchema,
        provisional: &BTreeSet<TableName>,
    ) -> Result<CommandPlan, Stop> {
        let SchemaOverlay {
            source,
            target,
            mut plan,
            last,
            ..
        } = SchemaOverlay::build(self, target, provisional)?;
        let first = plan_hierarchy(self, &source, &target);
        if first.has_more {
            return Ok(first);
        }
        let migration = MigrationPlan::new(&source, &target, true);
        if let Some((object, _)) = migration.left.first() {
            let message = format!("cannot change {object} as the publisher did");
            let hint = "Run `walbraid schema diff`, and change it on the subscriber yourself.";
            return Err(Stop::new(StopKind::SubscriberShape, message).hint(hint));
        }
        for step in migration.steps {
            let Some(object) = source.get(&step.object).or(target.get(&step.object)) else {
                continue;
            };
            if step.timing == StepTiming::Cutover {
                let reason = "it would fire on replicated rows, and is enabled at the cutover";
                plan.report(&object.id, reason.to_owned());
                continue;
            }
            if target.get(&object.id).is_none() {
                plan.created.extend(object.table_name());
            }
            plan.steps.push(self.convert_step(&step, object, &source));
        }
        plan.steps.extend(last);
        Ok(plan)
    }

    fn convert_step(
        &self,
        planned: &MigrationStep,
        object: &CatalogObject,
        source: &CatalogSchema,
    ) -> CommandStep {
        let kind = object.kind();
        let failure = match kind {
            _ if planned.action.is_optional() => StepFailure::Report,
            ObjectKind::Index | ObjectKind::Other | ObjectKind::Statistics => StepFailure::Report,
            _ if kind.is_code() => StepFailure::Report,
            _ => StepFailure::Stop,
        };
        let mut step = CommandStep::new(&object.id, planned.sql.clone(), failure);
        step.table = (object.table_name()).or_else(|| unquote_table(object.note("table")));
        step.sandbox.clone_from(&planned.sandbox);
        step.is_drop = planned.action == StepAction::Drop
            && kind != ObjectKind::Identity
            && kind != ObjectKind::Default;
        let is_new = planned.action == StepAction::Create;
        let defines = is_new || planned.action == StepAction::alter("definition");
        if step.sandbox.is_some()
            || defines && matches!(kind, ObjectKind::Routine | ObjectKind::Extension)
        {
            self.confine(&mut step, object, is_new);
        }
        let local = object.note("local");
        step.constraint = name_constraint(object, &planned.action).map(str::to_owned);
        if step.constraint.is_some()
            && (planned.action == StepAction::Create || kind == ObjectKind::Column)
        {
            step.addition = Some(DeferredStatement::new(planned, source));
        }
        match (kind, &planned.action) {
            (ObjectKind::Column, StepAction::Alter(fact)) if fact == "type" => {
                step.column = Some(local.to_owned());
                step.rechecked = Some(object.note("table").to_owned());
                step.statements = vec![statements::retype(object, None)];
                if object.fact("generated").is_none() {
                    let casts = [local.to_owned(), format!("{local}::text")];
                    step.statements
                        .extend(casts.map(|cast| statements::retype(object, Some(&cast))));
                    step.on_empty_table = Some(statements::retype(object, Some("NULL")));
                }
                // An identity's sequence takes the type too, and its value can lie outside it.
                let identity = source.get_part(&object.id, ObjectKind::Identity);
                if identity.is_some() && !self.rules.is_two_way {
                    let (table, retype) = (object.note("table"), statements::retype(object, None));
                    let sql = format!("ALTER TABLE {table} ALTER {local} RESTART; {retype}");
                    step.statements.push(sql);
                }
            }
            // If no other table's column changed, the publisher's statement had ONLY.
            (_, StepAction::Require(is_required)) if self.count_columns(local) == 1 => {
                let only = statements::require(object, *is_required, "ONLY ");
                step.statements.insert(0, only);
            }
            // The subscriber's value can lie outside the new range.
            (ObjectKind::Sequence | ObjectKind::Identity, StepAction::Alter(fact))
                if fact == "definition" =>
            {
                step.statements.push(format!("{} RESTART", planned.sql));
            }
            (ObjectKind::Default, StepAction::Drop) => {
                step.column = Some(local.to_owned());
            }
            (ObjectKind::ForeignKey, _) => {}
            (ObjectKind::Index, StepAction::Create) => {
                // A concurrent build cannot run in a sandbox.
                let is_concurrent =
                    step.sandbox.is_none() && self.subjects().any(|subject| subject.is_concurrent);
                step.concurrent_index = is_concurrent.then(|| object.clone());
            }
            (ObjectKind::DomainConstraint, _) => step.table = None,
            (_, StepAction::Create) if step.sandbox.is_none() => {
                self.create_as_owner(&mut step, object);
            }
            _ => {}
        }
        step
    }

    /// The number of described columns that have this quoted name.
    fn count_columns(&self, local: &str) -> usize {
        let described = self.subjects().flat_map(|subject| &subject.objects);
        let columns = described.filter(|one| one.kind == ObjectKind::Column.name());
        let names = columns.filter_map(|one| one.notes.get("local"));
        names.filter(|name| *name == local).count()
    }
}

/// The constraint or unique index against which the step checks the table's rows.
fn name_constraint<'a>(object: &'a CatalogObject, action: &StepAction) -> Option<&'a str> {
    match (object.kind(), action) {
        (ObjectKind::Constraint | ObjectKind::ForeignKey, _) => Some(object.note("local")),
        (ObjectKind::Index, StepAction::Create) => {
            object.fact("unique").map(|_| object.note("local"))
        }
        (ObjectKind::Column, StepAction::Require(true)) => Some(object.note("not null name")),
        (ObjectKind::Column, StepAction::Alter(fact)) if fact == "not null" => {
            Some(object.note("not null name"))
        }
        _ => None,
    }
}

/// A detached partition gets constraints from its parent, and so does a new inheritance child. The
/// rest is planned once the subscriber's description shows those.
fn plan_hierarchy(
    planner: &CommandPlanner<'_>,
    source: &CatalogSchema,
    target: &CatalogSchema,
) -> CommandPlan {
    let (mut plan, parts) = (CommandPlan::default(), source.parts());
    for new in source.of_kind(ObjectKind::Table) {
        let parents = statements::list(new, "inherits");
        let make_step = |sql: String| CommandStep::new(&new.id, sql, StepFailure::Stop);
        match target.get(&new.id) {
            Some(old) => {
                if let Some(sql) = statements::detach_partition(new, old) {
                    // A clone taken during DETACH PARTITION CONCURRENTLY has a pending detach.
                    let finalize = format!("{sql} FINALIZE");
                    let mut step = make_step(sql);
                    step.statements.push(finalize);
                    step.rechecked = old.fact("partition of").map(str::to_owned);
                    plan.steps.push(step);
                }
                let freed = statements::end_inheritance(new, old);
                plan.steps.extend(freed.into_iter().map(make_step));
            }
            None if parents.is_empty() => {}
            None => {
                let columns = select_columns(parts.get(&new.id));
                plan.created.extend(new.table_name());
                let sql = statements::create_table(new, &columns, &parents, source);
                let sandbox = choose_sandbox(new, &StepAction::Create, &sql, source);
                let mut step = CommandStep {
                    sandbox,
                    ..make_step(sql)
                };
                if step.sandbox.is_some() {
                    planner.confine(&mut step, new, true);
                } else {
                    planner.create_as_owner(&mut step, new);
                }
                plan.steps.push(step);
            }
        }
    }
    plan.has_more = !plan.steps.is_empty();
    plan
}

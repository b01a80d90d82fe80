//! Turns the migration planner's statements into the steps of a command.

use std::collections::BTreeSet;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::admission::is_code;
use super::overlay::SchemaOverlay;
use super::{CommandPlan, CommandPlanner, CommandStep, StepFailure, unquote_table};
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use crate::plan::{MigrationPlan, MigrationStep, StepTiming, statements};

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
        let first = plan_hierarchy(&source, &target);
        if first.has_more {
            return Ok(first);
        }
        let migration = MigrationPlan::new(&source, &target, true);
        if let Some((object, _)) = migration.left.first() {
            let message = format!("cannot change {object} as the publisher did");
            let hint = "Run `walbraid schema diff`, change it on the subscriber yourself, and \
                        restart the consumer.";
            return Err(Stop::new(StopKind::SubscriberShape, message).hint(hint));
        }
        for step in migration.steps {
            let Some(object) = source.get(&step.object).or(target.get(&step.object)) else {
                continue;
            };
            if step.timing == StepTiming::Cutover {
                let reason = "it would fire on replicated rows, and is enabled at the cutover";
                plan.reports
                    .push((object.id.to_string(), reason.to_owned()));
                continue;
            }
            if target.get(&object.id).is_none() {
                plan.created.extend(object.table_name());
            }
            let mut step = convert_step(step, object);
            self.spare_children(&mut step, object);
            plan.steps.push(step);
        }
        plan.steps.extend(last);
        Ok(plan)
    }

    /// If no other table's column changed, the publisher's NOT NULL statement had ONLY.
    fn spare_children(&self, step: &mut CommandStep, object: &CatalogObject) {
        let described = self.subjects().flat_map(|subject| &subject.objects);
        let columns = described.filter(|one| one.kind == ObjectKind::Column.name());
        let namesakes = columns.filter(|one| one.notes.get("local") == object.notes.get("local"));
        if let [sql] = step.statements.as_slice()
            && object.kind() == ObjectKind::Column
            && sql.ends_with(" NOT NULL")
            && namesakes.count() == 1
        {
            let only = sql.replacen("ALTER TABLE ", "ALTER TABLE ONLY ", 1);
            step.statements.insert(0, only);
        }
    }
}

/// A detached partition gets constraints from its parent, and so does a new inheritance child. The
/// rest is planned once the subscriber's description shows those.
fn plan_hierarchy(source: &CatalogSchema, target: &CatalogSchema) -> CommandPlan {
    let (mut plan, parts) = (CommandPlan::default(), source.parts());
    for new in source.of_kind(ObjectKind::Table) {
        let parents = statements::list(new, "inherits");
        let sql = match target.get(&new.id) {
            Some(old) => statements::detach(new, old),
            None if parents.is_empty() => continue,
            None => {
                let all = parts.get(&new.id).into_iter().flatten().copied();
                let mut columns = Vec::from_iter(
                    all.filter(|one| one.kind() == ObjectKind::Column && !one.is_inherited()),
                );
                columns.sort_by_key(|column| column.position());
                let mut create = statements::create(new, &columns).unwrap_or_default();
                // Parents with different defaults need one here. The right one follows.
                for column in columns.iter().filter(|_| parents.len() > 1) {
                    if source
                        .get(&ObjectId::new(ObjectKind::Default, &column.id.name))
                        .is_some()
                    {
                        let sql = format!("\n    {}", statements::define_column(column));
                        create = create.replacen(&sql, &format!("{sql} DEFAULT NULL"), 1);
                    }
                }
                plan.created.extend(new.table_name());
                vec![format!("{create} INHERITS ({})", parents.join(", "))]
            }
        };
        let step = |sql: String| CommandStep::new(&new.id, sql, StepFailure::Stop);
        plan.steps.extend(sql.into_iter().map(step));
    }
    plan.has_more = !plan.steps.is_empty();
    plan
}

fn convert_step(planned: MigrationStep, object: &CatalogObject) -> CommandStep {
    let kind = object.kind();
    let failure = match kind {
        ObjectKind::Index | ObjectKind::Other => StepFailure::Report,
        _ if is_code(kind) => StepFailure::Report,
        _ => StepFailure::Stop,
    };
    let mut step = CommandStep::new(&object.id, planned.sql.clone(), failure);
    step.table = (object.table_name()).or_else(|| unquote_table(object.note("table")));
    let (table, local) = (object.note("table"), object.note("local"));
    match kind {
        ObjectKind::Column
            if (planned.sql).starts_with(&format!("ALTER TABLE {table} ALTER {local} TYPE ")) =>
        {
            step.statements = vec![statements::retype(object, None)];
            if object.fact("generated").is_none() {
                let casts = [local.to_owned(), format!("{local}::text")];
                step.statements
                    .extend(casts.map(|cast| statements::retype(object, Some(&cast))));
                step.on_empty_table = Some(statements::retype(object, Some("NULL")));
            }
        }
        // The subscriber's value can lie outside the new range.
        ObjectKind::Sequence | ObjectKind::Identity
            if planned.sql.starts_with("ALTER SEQUENCE ") && planned.sql.ends_with("CYCLE") =>
        {
            step.statements.push(format!("{} RESTART", planned.sql));
        }
        ObjectKind::ForeignKey => step.foreign_key = Some(local.to_owned()),
        ObjectKind::DomainConstraint => step.table = None,
        _ => {}
    }
    step
}

//! Plans a command's policies. One that cannot be created must leave its table closed.
//!
//! The former definition is dropped in any case. A missing permissive policy then only hides rows,
//! and a restrictive one gets a substitute that allows nothing.

use walbraid_schemas::Stop;
use walbraid_schemas::ddl::DescriptionReason;
use walbraid_schemas::sql::quote::literal;

use super::{CommandPlan, CommandPlanner, CommandStep, StepFailure, whole_id};
use crate::object::{CatalogObject, CatalogSchema, ObjectKind};
use crate::plan::statements;

impl CommandPlanner<'_> {
    /// Whether [`Self::plan_policies`] has anything to look at.
    pub fn has_policies(&self) -> bool {
        let mut described = self.subjects().flat_map(|subject| &subject.objects);
        described.any(|one| one.kind == ObjectKind::Policy.name())
    }

    /// `target` is the subscriber's description of the subjects, after the command's other steps.
    pub fn plan_policies(&self, target: &CatalogSchema) -> Result<CommandPlan, Stop> {
        let mut plan = CommandPlan::default();
        for subject in self.subjects() {
            if target.get(&whole_id(subject)).is_none() {
                continue;
            }
            for (description, new) in self.convert(subject) {
                let old = target.get(&new.id);
                let stays = old.is_some_and(|old| {
                    description.reason == DescriptionReason::Needed
                        || old.fact("definition") == new.fact("definition")
                });
                if new.kind() != ObjectKind::Policy || stays {
                    continue;
                }
                let step = |sql, failure| CommandStep::new(&new.id, sql, failure);
                if old.is_some() {
                    let drop = format!("DROP POLICY {}", new.id.name);
                    plan.steps.push(step(drop, StepFailure::Stop));
                }
                if new.fact("definition").is_none() {
                    let reason = "it reads columns or rows that are not published".to_owned();
                    plan.report(&new.id, reason);
                } else if self.admits(subject, (description, &new), &mut plan)? {
                    let create = statements::create(&new).unwrap_or_default();
                    let mut create = step(create, StepFailure::Report);
                    self.confine(&mut create, &new, true);
                    plan.steps.push(create);
                }
                if !new.notes.contains_key("permissive") {
                    plan.steps.push(plan_substitute(&new));
                }
            }
        }
        Ok(plan)
    }
}

/// A role that the subscriber lacks can have members there, or be created later. The substitute
/// then applies to all roles.
fn plan_substitute(policy: &CatalogObject) -> CommandStep {
    let (name, command) = (&policy.id.name, policy.note("command"));
    let clause = if command == "INSERT" {
        "WITH CHECK"
    } else {
        "USING"
    };
    let create = |roles: &str| {
        format!("CREATE POLICY {name} AS RESTRICTIVE FOR {command} TO {roles} {clause} (false)")
    };
    let mut step = CommandStep::new(&policy.id, create("PUBLIC"), StepFailure::Stop);
    if let Ok(roles) = serde_json::from_str::<Vec<String>>(policy.note("roles")) {
        step.statements.insert(0, create(&roles.join(", ")));
    }
    step.condition = Some(format!(
        "SELECT WHERE NOT EXISTS (SELECT FROM pg_policy \
         WHERE polrelid = to_regclass({}) AND quote_ident(polname) = {})",
        literal(policy.note("table")),
        literal(policy.note("local"))
    ));
    step
}

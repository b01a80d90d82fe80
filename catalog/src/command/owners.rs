//! Decides which steps an object's owner runs.
//!
//! Code is defined by its owner, in a sandbox. On a subscriber that captures its own DDL, an owner
//! also creates its structure, because the next subscriber judges each statement by the owner that
//! its object has at that moment. If the owner lacks a privilege for that, the apply role acts.

use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::sandbox::SandboxRole;
use walbraid_schemas::sql::quote::{identifier, literal};

use super::admission::has_row_code;
use super::{CommandPlanner, CommandStep};
use crate::object::{CatalogObject, ObjectKind};
use crate::plan::confinement::prepare_sandbox;
use crate::plan::statements;

impl CommandPlanner<'_> {
    /// Has the owner run `step`, which defines `object`, in a sandbox.
    pub(super) fn confine(&self, step: &mut CommandStep, object: &CatalogObject, is_new: bool) {
        let sql = step.statements.concat();
        let sandbox = (step.sandbox).get_or_insert_with(|| prepare_sandbox(object, &sql));
        // The name of a routine can be spelled differently in its description.
        let is_described = |subject: &&ChangeSubject| {
            let mut described = subject.objects.iter();
            described.any(|one| match object.kind() {
                kind if one.kind != kind.name() => false,
                ObjectKind::Routine => {
                    (self.convert_one(subject, one)).is_some_and(|one| one.id == object.id)
                }
                _ => one.name == object.id.name,
            })
        };
        let Some(subject) = self.subjects().find(is_described) else {
            return;
        };
        let owner = identifier(&subject.owner);
        if object.parent.is_none() && object.kind().is_code() {
            let is_own = subject.owner == self.rules.role
                || subject.is_superuser && !self.rules.acting_roles.contains(&subject.owner);
            sandbox.role = if is_own {
                SandboxRole::Current
            } else {
                SandboxRole::Named(owner.clone())
            };
        } else if !has_row_code(subject) && !self.trusts(subject) {
            // The subscriber's view may belong to another role.
            sandbox.role = SandboxRole::Named(owner.clone());
        }
        if self.trusts(subject) {
            step.bypass = Some(String::new());
        } else if object.kind() == ObjectKind::Routine && object.note("parsed body").is_empty() {
            // Its definition runs no code, but it must never belong to the apply role.
            let transfer = format!("ALTER {} OWNER TO {owner}", statements::reference(object));
            step.bypass = Some(if is_new { transfer } else { String::new() });
        }
    }

    /// Has the owner run `step`, whose only statement creates `object`.
    pub(super) fn create_as_owner(&self, step: &mut CommandStep, object: &CatalogObject) {
        let Some(subject) = self.find_acting_subject(object) else {
            return;
        };
        let create = step.statements.concat();
        step.statements = if object.kind() == ObjectKind::Enum {
            // Alternatives need a savepoint, after which this transaction could use no added label.
            let owner = literal(&subject.owner);
            let schema = literal(&subject.schema);
            vec![format!(
                "SELECT set_config('role', {owner}, true) \
                 WHERE has_schema_privilege({owner}, {schema}, 'CREATE'); \
                 {create}; SET LOCAL role TO DEFAULT"
            )]
        } else {
            // A table and its sequence must have the same owner, whichever role creates them.
            let owner = identifier(&subject.owner);
            let name = statements::reference(object);
            let transfer = format!("{create}; ALTER {name} OWNER TO {owner}");
            vec![wrap_in_role(&subject.owner, &create), transfer, create]
        };
    }

    /// Has the owner run a drop, which the capture may attribute to the current role.
    pub(super) fn drop_as_owner(&self, step: &mut CommandStep, subject: &ChangeSubject) {
        if self.trusts(subject) && self.acts_as_owner(subject) {
            let sql = wrap_in_role(&subject.owner, &step.statements.concat());
            step.statements.insert(0, sql);
        }
    }

    fn acts_as_owner(&self, subject: &ChangeSubject) -> bool {
        self.rules.acting_roles.contains(&subject.owner)
    }

    /// The subject whose owner is to create `object`. The object has an owner as a fact only if the
    /// subscriber determines it, as for a new sequence of an existing table.
    fn find_acting_subject(&self, object: &CatalogObject) -> Option<&ChangeSubject> {
        for subject in self.subjects().filter(|one| self.acts_as_owner(one)) {
            let owner = identifier(&subject.owner);
            let is_owner = subject
                .objects
                .iter()
                .any(|one| one.name == object.id.name && one.facts.get("owner") == Some(&owner));
            if is_owner && object.fact("owner").is_none_or(|local| local == owner) {
                return Some(subject);
            }
        }
        None
    }
}

fn wrap_in_role(role: &str, sql: &str) -> String {
    let role = identifier(role);
    format!("SET LOCAL ROLE {role}; {sql}; SET LOCAL role TO DEFAULT")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{from_value, json};
    use walbraid_schemas::ddl::SchemaChange;

    use crate::object::CatalogSchema;
    use crate::{CommandPlanner, SubscriberRules};

    #[test]
    fn only_an_owner_that_can_act_creates_its_object() {
        let object = json!({"kind": "schema", "schema": "s", "name": "\"s\"", "reason": "new",
            "address": [2615, 16384, 0], "facts": {"owner": "\"app\""}});
        let subject = json!({"kind": "SCHEMA", "schema": "s", "name": "s", "owner": "app",
            "is_new": true, "objects": [object]});
        let change: SchemaChange = from_value(json!({"subjects": [subject]})).expect("it is valid");
        for (trusted, acting, expected) in [
            ("app", "app", "SET LOCAL ROLE \"app\"; CREATE SCHEMA"),
            ("app", "other", "CREATE SCHEMA"),
            ("other", "app", "SET LOCAL ROLE \"app\"; CREATE SCHEMA"),
        ] {
            let rules = SubscriberRules {
                trusted_roles: vec![trusted.to_owned()],
                acting_roles: BTreeSet::from([acting.to_owned()]),
                ..SubscriberRules::default()
            };
            let planner = CommandPlanner::new(&change, &rules);
            let plan = planner.plan_objects(CatalogSchema::default(), &BTreeSet::new());
            let plan = plan.expect("nothing is in the way");
            assert!(
                plan.steps[0].statements[0].starts_with(expected),
                "{plan:?}"
            );
        }
    }
}

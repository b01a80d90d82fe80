//! Runs steps as an object's owner, on a subscriber that captures its own DDL.
//!
//! The next subscriber judges each statement by the owner that its object has at that moment, so an
//! object must not first belong to the apply role. Only a trusted owner acts, which would get the
//! object anyway. If it lacks a privilege, the apply role runs the statement.

use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::sql::quote::{identifier, literal};

use super::{CommandPlanner, CommandStep};
use crate::object::{CatalogObject, ObjectKind};
use crate::plan::statements;

impl CommandPlanner<'_> {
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
        if self.acts_as_owner(subject) {
            let sql = wrap_in_role(&subject.owner, &step.statements.concat());
            step.statements.insert(0, sql);
        }
    }

    fn acts_as_owner(&self, subject: &ChangeSubject) -> bool {
        self.trusts(subject) && self.rules.acting_roles.contains(&subject.owner)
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
    fn only_a_trusted_owner_that_can_act_creates_its_object() {
        let object = json!({"kind": "schema", "schema": "s", "name": "\"s\"", "reason": "new",
            "address": [2615, 16384, 0], "facts": {"owner": "\"app\""}});
        let subject = json!({"kind": "SCHEMA", "schema": "s", "name": "s", "owner": "app",
            "is_new": true, "objects": [object]});
        let change: SchemaChange = from_value(json!({"subjects": [subject]})).expect("it is valid");
        for (trusted, acting, expected) in [
            ("app", "app", "SET LOCAL ROLE \"app\"; CREATE SCHEMA"),
            ("app", "other", "CREATE SCHEMA"),
            ("other", "app", "CREATE SCHEMA"),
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

//! The GRANT and REVOKE steps of one holder.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::ddl::RoleGrant;
use walbraid_schemas::sql::quote::identifier;

use super::{AccessPlanner, HeldRules, RestrictionStep, has_other_privileges};
use crate::command::{CommandPlan, CommandStep, StepFailure};
use crate::object::PrivilegeGrant;
use crate::plan::{StepAction, grants};

/// `None` if the role lacks the privilege, and otherwise whether it may pass it on.
type GrantLevel = Option<bool>;

fn find_level<'a>(all: impl IntoIterator<Item = &'a RoleGrant>, grant: &RoleGrant) -> GrantLevel {
    let all = all.into_iter();
    let same = all.filter(|one| (&one.role, &one.privilege) == (&grant.role, &grant.privilege));
    same.map(|one| one.is_grantable).max()
}

fn quote_grant(grant: &RoleGrant, is_grantable: bool) -> PrivilegeGrant {
    let grantee = grant.role.as_deref().map_or("PUBLIC".into(), identifier);
    PrivilegeGrant::new(grantee, &grant.privilege, is_grantable)
}

impl AccessPlanner<'_> {
    /// Without the publisher's list, every role counts as one of its roles.
    fn is_publishers(&self, grant: &RoleGrant) -> bool {
        let roles = self.command.change.roles.as_ref();
        let known = grant.role.as_ref().zip(roles);
        known.is_none_or(|(role, roles)| role.starts_with("pg_") || roles.contains(role))
    }

    pub(super) fn plan_revocations(&self, rules: &HeldRules<'_>) -> Vec<RestrictionStep> {
        let holder = rules.holder;
        let exempt = [&self.command.rules.role, &rules.subject.owner];
        let mut lowered: BTreeMap<(bool, &String), [BTreeSet<PrivilegeGrant>; 2]> = BTreeMap::new();
        for (grant, grantor) in &holder.grants {
            let now = find_level(&rules.now.grants, grant);
            let is_limited = match rules.former {
                _ if rules.is_created => self.is_publishers(grant),
                // A former owner had every privilege.
                Some(former) => {
                    find_level(&former.grants, grant) > now
                        || grant.role.as_ref() == Some(&former.owner)
                            && former.owner != rules.now.owner
                }
                None => false,
            };
            let is_exempt = grant.role.as_ref().is_some_and(|one| exempt.contains(&one));
            if is_limited && !is_exempt && Some(grant.is_grantable) > now {
                // Only its grantor can revoke a privilege, so that comes before the owner's turn.
                let key = (*grantor == holder.owner, grantor);
                let [present, wanted] = lowered.entry(key).or_default();
                present.insert(quote_grant(grant, grant.is_grantable));
                wanted.extend(now.map(|is_grantable| quote_grant(grant, is_grantable)));
            }
        }
        let (object, mut steps) = (holder.to_object(&rules.name), Vec::new());
        for ((is_owner, grantor), [present, wanted]) in lowered {
            let hides_rows = present.iter().any(|one| match &*one.privilege {
                _ if wanted.iter().any(|kept| kept.privilege == one.privilege) => false,
                "SELECT" => !matches!(&*holder.keyword, "" | "SEQUENCE"),
                "USAGE" => holder.keyword == "SCHEMA",
                "EXECUTE" => holder.runs_as_owner,
                _ => false,
            });
            for (action, mut sql) in grants::change(&object, &present, &wanted) {
                if action == StepAction::Revoke {
                    sql += " CASCADE";
                }
                let mut step = CommandStep::new(rules.label.clone(), sql, StepFailure::Ignore);
                step.role = (!is_owner).then(|| identifier(grantor));
                steps.push(RestrictionStep { step, hides_rows });
            }
        }
        steps
    }

    /// PostgreSQL uses only the default privileges of the creator, which is the apply role or the
    /// owner. This applies those of both, for the roles that the publisher lacks.
    pub(super) fn plan_default_grants(&self, rules: &HeldRules<'_>, plan: &mut CommandPlan) {
        let holder = rules.holder;
        if !rules.is_created {
            return;
        }
        let missing = holder.default_grants.iter().filter(|grant| {
            let present = find_level(holder.grants.iter().map(|(one, _)| one), grant);
            Some(grant.is_grantable) > present
                && !self.is_publishers(grant)
                && grant.role.as_ref() != Some(&self.command.rules.role)
        });
        let wanted = BTreeSet::from_iter(missing.map(|one| quote_grant(one, one.is_grantable)));
        let object = holder.to_object(&rules.name);
        for (_, sql) in grants::change(&object, &BTreeSet::new(), &wanted) {
            let label = rules.label.to_aspect("the grants on");
            plan.steps
                .push(CommandStep::new(label, sql, StepFailure::Report));
        }
    }

    pub(super) fn plan_grants(&self, rules: &HeldRules<'_>, plan: &mut CommandPlan) {
        let (holder, subscriber) = (rules.holder, self.command.rules);
        let former = rules.former.map_or(&[][..], |one| &one.grants);
        let missing = rules.now.grants.iter().filter(|grant| {
            let present = find_level(holder.grants.iter().map(|(one, _)| one), grant);
            Some(grant.is_grantable) > find_level(former, grant).max(present)
                && grant.role.as_ref() != Some(&holder.owner)
                && (grant.privilege != "MAINTAIN" || subscriber.major >= 17)
        });
        let (for_producer, for_others): (Vec<_>, Vec<_>) =
            missing.partition(|grant| grant.is_for_producer);
        let is_code = holder.runs_as_owner || holder.keyword == "ROUTINE";
        let is_namesake =
            is_code && holder.owner != rules.subject.owner && !self.command.trusts(rules.subject);
        let refusal = if !subscriber.replicates_grants {
            Some("\"ddl.grants\" is \"report\"")
        } else if is_namesake || has_other_privileges(rules.subject, holder) {
            Some("it has another owner on the subscriber")
        } else if !holder.is_managed {
            Some("the apply role does not own it")
        } else {
            None
        };
        let label = rules.label.to_aspect("the grants on");
        if let Some(reason) = refusal {
            if !for_others.is_empty() {
                plan.report(label, reason.to_owned());
            }
            return;
        }
        let object = holder.to_object(&rules.name);
        for (wanted, failure) in [
            (for_others, StepFailure::Report),
            (for_producer, StepFailure::Ignore),
        ] {
            let wanted = wanted.iter().map(|one| quote_grant(one, one.is_grantable));
            for (_, sql) in grants::change(&object, &BTreeSet::new(), &wanted.collect()) {
                plan.steps
                    .push(CommandStep::new(label.clone(), sql, failure));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use walbraid_schemas::ddl::SchemaChange;

    use crate::{AccessHolder, AccessHolders, AccessPlanner, CommandPlanner, SubscriberRules};

    #[test]
    fn default_privileges_reach_only_new_objects_and_the_subscribers_own_roles() {
        for (role, publisher_roles, is_created, expected) in [
            (Some("analyst"), Some(["app"]), true, 1),
            (Some("analyst"), Some(["app"]), false, 0),
            (Some("analyst"), Some(["analyst"]), true, 0),
            (Some("analyst"), None, true, 0),
            (Some("pg_monitor"), Some(["app"]), true, 0),
            (None, Some(["app"]), true, 0),
        ] {
            let subject = json!({"kind": "TABLE", "schema": "s", "name": "t"});
            let entry = json!({"subject": subject, "rules": [{}]});
            let change = json!({"roles": publisher_roles, "access": [entry]});
            let change: SchemaChange = from_value(change).expect("it is valid");
            let grants = json!([{"role": role, "privilege": "SELECT"}]);
            let holder = AccessHolder {
                default_grants: from_value(grants).expect("they are valid"),
                ..AccessHolder::default()
            };
            let rules = SubscriberRules::default();
            let command = CommandPlanner::new(&change, &rules);
            let mut planner = AccessPlanner::new(&command);
            let name = planner.list_names().pop_first().expect("it has one");
            let holders = AccessHolders::from([(name, holder)]);
            if !is_created {
                planner.set_before(holders.clone());
            }
            let found = planner.plan_rest(&holders).steps.len();
            assert_eq!(found, expected, "{role:?} {publisher_roles:?} {is_created}");
        }
    }
}

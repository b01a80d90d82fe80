//! The GRANT and REVOKE steps of one holder.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::ddl::RoleGrant;
use walbraid_schemas::quote::identifier;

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
        let is_closed = self.closed.contains(&holder.address.1);
        let exempt = [&self.command.rules.role, &rules.subject.owner];
        let mut lowered: BTreeMap<(bool, &String), [BTreeSet<PrivilegeGrant>; 2]> = BTreeMap::new();
        for (grant, grantor) in &holder.grants {
            let now = find_level(&rules.now.grants, grant).filter(|_| !is_closed);
            let is_limited = match rules.former {
                _ if rules.is_created || is_closed => self.is_publishers(grant),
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
        } else if self.closed.contains(&holder.address.1) {
            Some("it is closed, because it differs from the publisher's or needs one that does")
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

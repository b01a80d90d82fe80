//! Decides which differences between the schemas are drift.
//!
//! Invariant: only `ddl.accepted_drift` excuses a difference in row-level security or a policy, or
//! a privilege that a role of the publisher has only on the subscriber.

use std::collections::BTreeSet;

use walbraid_catalog::{
    CatalogObject, DifferenceKind, ObjectId, ObjectKind, PrivilegeGrant, SchemaDifference,
};
use walbraid_consumer::ddl::DdlReport;
use walbraid_reader::config::Options;
use walbraid_schemas::pattern::matches_glob;

use crate::servers::schema::SchemaComparison;

/// The facts of a table that are access rules.
const ROW_SECURITY_FACTS: [&str; 2] = ["row security", "forced row security"];

/// The circumstances of one comparison. Roles are quoted.
pub(super) struct DriftRules<'a> {
    pub(super) options: &'a Options,
    pub(super) reports: &'a [DdlReport],
    pub(super) publisher_roles: BTreeSet<String>,
    pub(super) apply_roles: &'a BTreeSet<String>,
    /// Copies or deferred statements are unfinished, so indexes and the like may be missing.
    pub(super) is_being_built: bool,
}

/// The way in which one object differs. The reason quotes no definition.
struct ObjectDrift {
    reason: String,
    is_access_rule: bool,
    lacks_only_grants: bool,
}

impl DriftRules<'_> {
    /// One report for each object that has drifted, those with access rules first.
    pub(super) fn find_drift(
        &self,
        comparison: &SchemaComparison,
        differences: &[SchemaDifference],
    ) -> Vec<DdlReport> {
        let mut found = Vec::new();
        for difference in differences {
            let id = &difference.object;
            let (source, target) = (comparison.source.get(id), comparison.target.get(id));
            let drift = match (difference.kind, source, target) {
                (DifferenceKind::Changed, Some(source), Some(target)) => {
                    self.judge_changed(source, target)
                }
                (DifferenceKind::Extra, _, Some(target)) => self.judge_extra(target),
                _ => self.judge_missing(id),
            };
            found.extend(drift.filter(|one| !self.is_excused(id, one)).map(|one| {
                let report = DdlReport::of_drift(&id.to_string(), &one.reason);
                (!one.is_access_rule, report)
            }));
        }
        found.sort_by_key(|(is_later, _)| *is_later);
        found.into_iter().map(|(_, report)| report).collect()
    }

    fn judge_missing(&self, id: &ObjectId) -> Option<ObjectDrift> {
        let is_withheld =
            id.kind == ObjectKind::DefaultPrivileges && !self.options.replicates_grants;
        (!is_withheld).then(|| ObjectDrift {
            reason: "is missing on the subscriber".to_owned(),
            is_access_rule: id.kind == ObjectKind::Policy,
            lacks_only_grants: id.kind == ObjectKind::DefaultPrivileges,
        })
    }

    fn judge_extra(&self, target: &CatalogObject) -> Option<ObjectDrift> {
        let kind = target.id.kind;
        let is_for_local_roles = kind == ObjectKind::DefaultPrivileges
            && !target.grants.iter().any(|one| self.is_publisher_role(one));
        (!is_for_local_roles).then(|| ObjectDrift {
            reason: "exists only on the subscriber".to_owned(),
            is_access_rule: matches!(kind, ObjectKind::Policy | ObjectKind::DefaultPrivileges),
            lacks_only_grants: false,
        })
    }

    fn judge_changed(&self, source: &CatalogObject, target: &CatalogObject) -> Option<ObjectDrift> {
        let names = BTreeSet::from_iter(source.facts.keys().chain(target.facts.keys()));
        let facts = names.into_iter().map(String::as_str).filter(|name| {
            source.fact(name) != target.fact(name) && !self.is_local_fact(source, target, name)
        });
        let facts = Vec::from_iter(facts);
        let excess = list_grantees(target, source, |one| self.is_publisher_role(one));
        let lacking = list_grantees(source, target, |_| self.options.replicates_grants);
        let parts = [
            ("differs in", facts.join(", ")),
            ("grants more on the subscriber to", excess.join(", ")),
            ("grants less on the subscriber to", lacking.join(", ")),
        ];
        let parts = parts.iter().filter(|(_, list)| !list.is_empty());
        let parts = Vec::from_iter(parts.map(|(verb, list)| format!("{verb} {list}")));
        (!parts.is_empty()).then(|| ObjectDrift {
            reason: parts.join(", and "),
            is_access_rule: source.id.kind == ObjectKind::Policy
                || !excess.is_empty()
                || facts.iter().any(|name| ROW_SECURITY_FACTS.contains(name)),
            lacks_only_grants: facts.is_empty() && excess.is_empty(),
        })
    }

    /// The apply role owns what it may not give away. Each node of a two-way stream has its own
    /// range of a sequence. A trigger that would fire on replicated rows is enabled at the cutover.
    fn is_local_fact(&self, source: &CatalogObject, target: &CatalogObject, name: &str) -> bool {
        let is_sequence = matches!(target.id.kind, ObjectKind::Sequence | ObjectKind::Identity);
        match name {
            "owner" => (target.fact(name)).is_some_and(|owner| self.apply_roles.contains(owner)),
            "definition" => is_sequence && self.options.may_be_two_way(),
            "enabled" => matches!(source.fact(name), Some("ENABLE ALWAYS" | "ENABLE REPLICA")),
            _ => false,
        }
    }

    /// The subscriber's own readers keep their grants.
    fn is_publisher_role(&self, grant: &PrivilegeGrant) -> bool {
        grant.grantee == "PUBLIC" || self.publisher_roles.contains(&grant.grantee)
    }

    fn is_excused(&self, id: &ObjectId, drift: &ObjectDrift) -> bool {
        let (object, accepted) = (id.to_string(), &self.options.accepted_drift);
        let lower = object.to_lowercase();
        let is_about_it = |report: &DdlReport| {
            let reported = report.object.to_lowercase();
            if id.kind == ObjectKind::Other {
                // A report and the comparison call these kinds differently.
                (reported.split_once(' ')).is_some_and(|(_, name)| lower.ends_with(name))
            } else if drift.lacks_only_grants {
                // A report of privileges ends with their object.
                reported.ends_with(&lower)
            } else {
                reported == lower
            }
        };
        let mut explanations = self.reports.iter().filter(|one| one.explains_difference());
        accepted.iter().any(|glob| matches_glob(glob, &object))
            || !drift.is_access_rule && (self.is_being_built || explanations.any(is_about_it))
    }
}

/// The unquoted roles that have a privilege on `more` that they lack on `less`.
fn list_grantees(
    more: &CatalogObject,
    less: &CatalogObject,
    counts: impl Fn(&PrivilegeGrant) -> bool,
) -> Vec<String> {
    let is_covered = |grant: &PrivilegeGrant| {
        less.grants.iter().any(|other| {
            (&other.grantee, &other.privilege) == (&grant.grantee, &grant.privilege)
                && (other.is_grantable || !grant.is_grantable)
        })
    };
    let grants = (more.grants.iter()).filter(|one| counts(one) && !is_covered(one));
    let mut roles = Vec::from_iter(grants.map(|one| one.grantee.replace('"', "")));
    roles.dedup();
    roles
}

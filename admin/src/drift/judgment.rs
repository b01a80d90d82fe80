//! Decides which differences between the schemas are drift.
//!
//! Invariant: only `ddl.accepted_drift` excuses a difference in row-level security or a policy, or
//! a privilege that a role of the publisher has only on the subscriber.

use std::collections::{BTreeSet, HashSet};

use walbraid_catalog::{
    CatalogObject, DifferenceKind, ObjectId, ObjectKind, PrivilegeGrant, SchemaDifference,
    SchemaScope,
};
use walbraid_consumer::ddl::DdlReport;
use walbraid_reader::config::Options;
use walbraid_schemas::pattern::matches_glob;

use crate::schema_diff::SchemaComparison;

/// The facts of a table that are access rules.
const ROW_SECURITY_FACTS: [&str; 2] = ["row security", "forced row security"];

/// The circumstances of one comparison. Roles are quoted.
pub(super) struct DriftRules<'a> {
    pub(super) options: &'a Options,
    pub(super) reports: &'a [DdlReport],
    pub(super) publisher_roles: BTreeSet<String>,
    pub(super) scope: &'a SchemaScope,
    /// Copies or deferred statements are unfinished, so indexes and the like may be missing.
    pub(super) is_being_built: bool,
}

/// The way in which one object differs. The reason quotes no definition.
struct ObjectDrift {
    reason: String,
    is_access_rule: bool,
    lacks_only_grants: bool,
    /// It is the result of tuning or maintaining one server, and changes neither rows nor access.
    is_tuning: bool,
}

impl DriftRules<'_> {
    /// One report for each object that has drifted, those with access rules first; and one note for
    /// each that is only tuned differently, or restricted for lack of its owner.
    pub(super) fn find_drift(
        &self,
        comparison: &SchemaComparison,
        differences: &[SchemaDifference],
    ) -> (Vec<DdlReport>, Vec<DdlReport>) {
        let (mut found, mut notes) = (Vec::new(), Vec::new());
        let prerequisites = self.list_prerequisites(comparison);
        for difference in differences {
            let id = &difference.object;
            let (source, target) = (comparison.source.get(id), comparison.target.get(id));
            let drift = match (difference.kind, source, target) {
                (DifferenceKind::Changed, Some(source), Some(target)) => {
                    self.judge_changed(source, target)
                }
                (DifferenceKind::Extra, _, Some(target)) => self.judge_extra(target),
                _ if prerequisites.contains(id) => None,
                _ => self.judge_missing(id),
            };
            let Some(drift) = drift.filter(|one| !self.is_excused(id, one)) else {
                continue;
            };
            // It gives less access on purpose, until it has its owner.
            let is_restricted = comparison.owners.restricted.contains(id) && !drift.is_access_rule;
            if drift.is_tuning || is_restricted {
                notes.push(DdlReport::of_note(&id.to_string(), &drift.reason));
            } else {
                let report = DdlReport::of_drift(&id.to_string(), &drift.reason);
                found.push((!drift.is_access_rule, report));
            }
        }
        found.sort_by_key(|(is_later, _)| *is_later);
        (found.into_iter().map(|(_, report)| report).collect(), notes)
    }

    /// The unpublished objects that a missing or different object needs. They are compared only for
    /// its sake, so the judgment of that object covers their absence.
    fn list_prerequisites<'c>(&self, comparison: &'c SchemaComparison) -> HashSet<&'c ObjectId> {
        let SchemaComparison { source, target, .. } = comparison;
        let differs =
            |one: &&CatalogObject| (target.get(&one.id)).is_none_or(|old| old.facts != one.facts);
        let is_unpublished = |one: &&CatalogObject| {
            let mut tables = source.ancestors(&one.id).filter_map(|one| one.table_name());
            one.parent.is_none()
                && !self.scope.whole_schemas.contains(&one.schema)
                && !tables.any(|table| self.scope.tables.contains_key(&table))
        };
        let needs = (source.objects.values().filter(differs)).flat_map(|one| &one.needs);
        let needed = needs.filter_map(|id| source.get(id));
        needed.filter(is_unpublished).map(|one| &one.id).collect()
    }

    fn judge_missing(&self, id: &ObjectId) -> Option<ObjectDrift> {
        let is_withheld =
            id.kind == ObjectKind::DefaultPrivileges && !self.options.replicates_grants;
        (!is_withheld).then(|| ObjectDrift {
            reason: "is missing on the subscriber".to_owned(),
            is_access_rule: id.kind == ObjectKind::Policy,
            lacks_only_grants: id.kind == ObjectKind::DefaultPrivileges,
            is_tuning: false,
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
            is_tuning: match kind {
                // REINDEX CONCURRENTLY keeps an invalid twin of each index while it runs.
                ObjectKind::Index => {
                    target.fact("unique").is_none() || target.fact("invalid").is_some()
                }
                _ => matches!(kind, ObjectKind::Statistics | ObjectKind::Extension),
            },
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
            is_tuning: facts == ["clustered"],
        })
    }

    /// The apply role owns what it may not give away. Each node of a two-way stream has its own
    /// range of a sequence. A trigger that would fire on replicated rows is enabled at the cutover.
    fn is_local_fact(&self, source: &CatalogObject, target: &CatalogObject, name: &str) -> bool {
        let is_sequence = matches!(target.id.kind, ObjectKind::Sequence | ObjectKind::Identity);
        match name {
            "owner" => (target.fact(name)).is_some_and(|owner| self.scope.writers.contains(owner)),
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

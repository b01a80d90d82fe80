//! Reads which owners the subscriber's role can assign, and words what follows for the others.

use std::collections::{BTreeMap, HashMap};

use walbraid_catalog::{
    CatalogObject, CatalogSchema, ObjectId, OwnerRules, OwnerSubstitutions, SchemaTranslator,
    UnassignableRole,
};
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_subscriber::store::streams;

use super::sharing::SHARED_OWNER_REMEDY;
use super::{SchemaComparer, SchemaComparison};
use crate::config::Config;
use crate::servers::session::Session;

/// From PostgreSQL 16, only a membership with the SET option lets a role give objects away.
const ROLES: &str = "
SELECT quote_ident(rolname) AS name, rolname = current_user AS is_own, rolsuper AS is_superuser,
       rolsuper OR rolcreaterole OR oid < 16384 AS is_administrator,
       pg_has_role(oid, CASE WHEN current_setting('server_version_num')::int >= 160000
                             THEN 'SET' ELSE 'MEMBER' END) AS is_assignable
FROM pg_roles";

const DEFINERS: &str =
    "SELECT oid::regprocedure::text FROM pg_proc WHERE prosecdef AND oid >= 16384";

/// How a comparison treats the owners that the subscriber's role cannot assign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnerPolicy {
    /// Like any other owner.
    Exact,
    /// An object that the subscriber's role owns instead is no difference, if that is harmless.
    Accept,
    /// The same, and the plan assigns none of them, so that the subscriber's role can run it.
    Substitute,
}

/// The rules by which owners are compared. There are none under [`OwnerPolicy::Exact`].
#[derive(Default)]
pub(super) struct OwnerComparison {
    forward: Option<OwnerRules>,
    /// The publisher of a reverse stream has the owners that the first stream substituted.
    earlier: Option<OwnerRules>,
}

impl OwnerComparison {
    /// Removes the differences of owners that are harmless from both descriptions.
    pub(super) fn substitute(
        &self,
        source: &mut CatalogSchema,
        target: &mut CatalogSchema,
    ) -> OwnerSubstitutions {
        let earlier = (self.earlier.as_ref()).map(|rules| rules.substitute(target, source));
        let found = (self.forward.as_ref()).map(|rules| rules.substitute(source, target));
        let mut found = found.unwrap_or_default();
        for (owner, objects) in earlier.unwrap_or_default().accepted {
            found.accepted.entry(owner).or_default().extend(objects);
        }
        found
    }

    /// Every property of the quoted role that the rules depend on.
    pub(super) fn classify(&self, role: &str) -> Vec<bool> {
        let mut properties = Vec::new();
        for rules in self.forward.iter().chain(&self.earlier) {
            let found = rules.unassignable.get(role);
            properties.extend([
                rules.own_role == role,
                rules.schema_keepers.contains(role),
                found.is_some(),
                found.is_some_and(|one| one.is_superuser),
                found.is_some_and(|one| one.is_administrator),
                found.is_some_and(|one| one.is_missing),
            ]);
        }
        properties
    }

    /// The same for the administrators. PostgreSQL records no dependency on its initial roles.
    pub(super) fn classify_administrators(&self) -> Vec<(&str, Vec<bool>)> {
        let rules = self.forward.iter().chain(&self.earlier);
        let roles = rules.flat_map(|rules| &rules.unassignable);
        let roles = roles.filter(|(_, role)| role.is_administrator);
        roles
            .map(|(name, _)| (name.as_str(), self.classify(name)))
            .collect()
    }
}

impl SchemaComparer {
    pub(super) async fn read_owner_rules(&self, config: &Config) -> Result<OwnerComparison, Stop> {
        let mut found = OwnerComparison::default();
        if self.owner_policy == OwnerPolicy::Exact {
            return Ok(found);
        }
        let (publisher, subscriber) = (&self.publisher, &self.subscriber);
        if streams::is_reversal(subscriber, &config.stream).await? {
            // A reverse stream has no schema map.
            let rules = read_rules(subscriber, publisher, &SchemaTranslator::default()).await?;
            let rules = found.earlier.insert(rules);
            rules.writers.insert(rules.own_role.clone());
        }
        let translator = self.read_translator().await?;
        let rules = read_rules(publisher, subscriber, &translator).await?;
        let rules = found.forward.insert(rules);
        rules.writers.clone_from(&self.scope.writers);
        rules.runs_statements = self.owner_policy == OwnerPolicy::Substitute;
        Ok(found)
    }
}

/// The rules for the objects that are created on the second server as they are on the first.
async fn read_rules(
    origin: &Session,
    copy: &Session,
    translator: &SchemaTranslator,
) -> Result<OwnerRules, Stop> {
    let mut rules = OwnerRules::default();
    let (mut assignable, mut is_superuser) = (HashMap::new(), false);
    for row in copy.fetch_all(ROLES, &[]).await? {
        let (name, is_assignable): (String, bool) = (row.get("name"), row.get("is_assignable"));
        if row.get("is_own") {
            (rules.own_role, is_superuser) = (name.clone(), row.get("is_superuser"));
        }
        if is_assignable || row.get("is_administrator") {
            rules.schema_keepers.insert(name.clone());
        }
        assignable.insert(name, is_assignable);
    }
    for row in origin.fetch_all(ROLES, &[]).await? {
        let name: String = row.get("name");
        let role = UnassignableRole {
            is_superuser: row.get("is_superuser"),
            is_administrator: row.get("is_administrator"),
            is_missing: !assignable.contains_key(&name),
        };
        // A superuser must not own an ordinary role's code. It can create the role instead.
        if assignable.get(&name) != Some(&true) && (role.is_superuser || !is_superuser) {
            rules.unassignable.insert(name, role);
        }
    }
    for row in origin.fetch_all(DEFINERS, &[]).await? {
        // This spells the argument types as a description does.
        let names = ("function", "", row.get(0));
        let function = CatalogObject::from_row(names, BTreeMap::new(), BTreeMap::new());
        let id = function.and_then(|one| translator.translate_id(OnPublisher::new(one.id)));
        rules.definers.extend(id);
    }
    Ok(rules)
}

impl SchemaComparison {
    /// The remedy for an object that needs an owner which cannot be assigned.
    pub(crate) fn find_owner_remedy(&self, object: &ObjectId) -> Option<String> {
        self.owners.unresolved.get(object).map(|sql| {
            if self.common.keeps_owner(object) {
                return SHARED_OWNER_REMEDY.to_owned();
            }
            format!(
                "To give it the owner that it needs, have an administrator run `{sql}` on the \
                 subscriber, and then run `walbraid schema apply`."
            )
        })
    }
}

//! Keeps a recovery from doing what replicated DDL would have refused.
//!
//! Nobody reviews the statements of `resync --all`. So it creates no code of an untrusted owner
//! that would run as the apply role, and grants nothing unless grants are replicated. It does
//! revoke what the comparison shows.

use std::collections::{BTreeSet, HashMap, HashSet};

use walbraid_catalog::{CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;

use crate::config::Config;
use crate::schema::ddl::row_code;
use crate::schema::schema_diff::{SchemaComparer, SchemaComparison};
use crate::servers::session::{OrStop, Session};

const TRUSTED_ROLES: &str =
    "SELECT quote_ident(rolname), rolsuper OR rolname = ANY ($1::text[]) FROM pg_roles";

const ASSIGNABLE_ROLES: &str =
    "SELECT quote_ident(rolname), pg_has_role(oid, 'MEMBER') FROM pg_roles";

/// An earlier release's capture does not grant the function.
const MAY_FIND_CALLS: &str = "
SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
WHERE (nspname, proname) = ('walbraid_ddl', 'find_calls')
  AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')";

/// Each object with an expression: its table or domain, and its name there.
const EXPRESSIONS: &str = "
SELECT whole, coalesce(quote_ident(part), '') FROM (
    SELECT d.tableoid, d.oid, adrelid::regclass::text, attname FROM pg_attrdef d
    JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
    UNION ALL
    SELECT tableoid, oid,
        CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END, conname
    FROM pg_constraint WHERE contype IN ('c', 'x')
    UNION ALL
    SELECT c.tableoid, c.oid, indrelid::regclass::text, relname
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid
    WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
    UNION ALL
    SELECT 'pg_class'::regclass::oid, partrelid, partrelid::regclass::text, NULL
    FROM pg_partitioned_table WHERE partexprs IS NOT NULL
    UNION ALL
    SELECT tableoid, oid, oid::regtype::text, NULL FROM pg_type WHERE typdefaultbin IS NOT NULL
) e (class, id, whole, part) WHERE id >= 16384";

/// The objects that differ because replication would not have changed them.
#[derive(Default)]
pub(super) struct WithheldObjects {
    pub(super) all: BTreeSet<ObjectId>,
    /// Those without which a copy would fail, or show rows that the publisher hides.
    pub(super) essential: Vec<ObjectId>,
}

/// The facts about both servers that decide what replication does. All names are quoted.
pub(super) struct ReplicationLimits {
    replicates_grants: bool,
    /// The publisher's roles, and whether each is trusted.
    publisher_roles: HashMap<String, bool>,
    /// The subscriber's roles, and whether objects can be given to each.
    subscriber_roles: HashMap<String, bool>,
    /// The [`EXPRESSIONS`] with a call that only a trusted owner may use.
    calls: HashSet<(String, String)>,
    /// The untrusted owners' routines and views that row code uses, under the subscriber's names.
    row_code: HashSet<TableName>,
}

impl ReplicationLimits {
    pub(super) async fn read(config: &Config, servers: &SchemaComparer) -> Result<Self, Stop> {
        let options = &config.consumer.replication;
        let (publisher, subscriber) = (&servers.publisher, &servers.subscriber);
        let [publisher_roles, subscriber_roles] = [
            publisher
                .fetch_all(TRUSTED_ROLES, &[&options.trusted_roles])
                .await?,
            subscriber.fetch_all(ASSIGNABLE_ROLES, &[]).await?,
        ]
        .map(|rows| rows.iter().map(|row| (row.get(0), row.get(1))).collect());
        let calls = read_calls(publisher).await.or_stop("publisher")?;
        let translator = servers.read_translator().await?;
        let calls = calls.into_iter().filter_map(|(whole, part)| {
            let whole = OnPublisher::new(ObjectId::new(ObjectKind::Table, whole));
            Some((translator.translate_id(whole)?.name, part))
        });
        let found = row_code::find_untrusted(config, publisher, subscriber).await?;
        let row_code = found
            .into_iter()
            .map(|code| TableName::new(config.schema_map().rename_schema(&code.schema), code.name));
        Ok(Self {
            row_code: row_code.collect(),
            replicates_grants: options.replicates_grants,
            publisher_roles,
            subscriber_roles,
            calls: calls.collect(),
        })
    }

    /// Removes from the source what replication would not have given the target.
    pub(super) fn restrict(&self, comparison: &mut SchemaComparison) -> WithheldObjects {
        let SchemaComparison { source, target, .. } = comparison;
        let untrusted = self.find_untrusted(source, target);
        let mut withheld = WithheldObjects::default();
        for new in untrusted.iter().filter_map(|id| source.get(id)) {
            let is_missing = target.get(&new.id).is_none();
            let is_essential = match new.id.kind {
                // It is not the subject of a statement.
                ObjectKind::Column if !new.parent.as_ref().is_some_and(is_table) => continue,
                ObjectKind::Table | ObjectKind::Column => is_missing,
                // Only the lack of a permissive policy is sure to hide rows.
                ObjectKind::Policy => !(is_missing && new.notes.contains_key("permissive")),
                _ => false,
            };
            withheld.all.insert(new.id.clone());
            withheld
                .essential
                .extend(is_essential.then(|| new.id.clone()));
        }
        for id in &untrusted {
            // A revocation still applies.
            if let Some((new, old)) = source.objects.remove(id).zip(target.get(id)) {
                let mut kept = old.clone();
                kept.grants = new.grants;
                source.objects.insert(id.clone(), kept);
            }
        }
        for new in source.objects.values_mut() {
            let old = target.get(&new.id);
            if self.keep_owner(new, old) | self.keep_grants(new, old) {
                withheld.all.insert(new.id.clone());
            }
        }
        withheld
    }

    fn trusts(&self, role: &str) -> bool {
        self.publisher_roles.get(role) == Some(&true)
    }

    /// The new and changed objects that would run an untrusted owner's code as the apply role, and
    /// the new and changed ones that need those.
    fn find_untrusted(&self, source: &CatalogSchema, target: &CatalogSchema) -> BTreeSet<ObjectId> {
        let differs = |new: &&CatalogObject| {
            let is_other = |old: &CatalogObject| {
                let mut facts = new.facts.keys().chain(old.facts.keys());
                facts.any(|fact| {
                    !["owner", "comment"].contains(&fact.as_str())
                        && new.fact(fact) != old.fact(fact)
                })
            };
            target.get(&new.id).is_none_or(is_other)
        };
        let changed = Vec::from_iter(source.objects.values().filter(differs));
        let is_untrusted = |object: &&&CatalogObject| {
            let owner = source.list_wholes(object).find_map(|one| one.fact("owner"));
            let is_unconfined = |owner: &str| match object.id.kind {
                kind if kind.is_code() => {
                    let name = TableName::new(object.schema.as_str(), object.note("unquoted"));
                    self.subscriber_roles.get(owner) != Some(&true) || self.row_code.contains(&name)
                }
                _ => self.has_calls(object, target),
            };
            owner.is_some_and(|owner| !self.trusts(owner) && is_unconfined(owner))
        };
        let untrusted = changed.iter().filter(is_untrusted);
        let mut found = BTreeSet::from_iter(untrusted.map(|one| one.id.clone()));
        loop {
            let is_absent = |id: &ObjectId| found.contains(id) && target.get(id).is_none();
            let is_blocked = |one: &&&CatalogObject| {
                let is_part = one
                    .parent
                    .as_ref()
                    .is_some_and(|id| found.contains(id) && !is_table(id));
                !found.contains(&one.id) && (is_part || one.needs.iter().any(is_absent))
            };
            let blocked = changed.iter().filter(is_blocked);
            let blocked = Vec::from_iter(blocked.map(|one| one.id.clone()));
            if blocked.is_empty() {
                return found;
            }
            found.extend(blocked);
        }
    }

    fn has_calls(&self, object: &CatalogObject, target: &CatalogSchema) -> bool {
        use ObjectKind::{Column, Domain, Rule, Table};
        let has_calls =
            |whole: &str, part: &str| self.calls.contains(&(whole.to_owned(), part.to_owned()));
        match object.id.kind {
            Rule => true,
            Column if object.fact("generated").is_none() => false,
            // A partition key cannot change.
            Table if target.get(&object.id).is_some() => false,
            Table | Domain => has_calls(&object.id.name, ""),
            ObjectKind::Identity | ObjectKind::Sequence => false,
            _ => has_calls(object.note("table"), object.note("local")),
        }
    }

    /// Returns whether the object keeps another owner than the publisher's.
    fn keep_owner(&self, new: &mut CatalogObject, old: Option<&CatalogObject>) -> bool {
        let present = old.and_then(|old| old.fact("owner"));
        let is_kept = new.fact("owner").is_some_and(|owner| {
            let is_assignable = self.subscriber_roles.get(owner) == Some(&true);
            Some(owner) != present && !is_assignable
        });
        if is_kept {
            new.facts.remove("owner");
            new.facts
                .extend(present.map(|owner| ("owner".to_owned(), owner.to_owned())));
        }
        is_kept
    }

    /// Returns whether the object keeps other privileges than the publisher's.
    fn keep_grants(&self, new: &mut CatalogObject, old: Option<&CatalogObject>) -> bool {
        let is_public = |grant: &PrivilegeGrant| grant.grantee == "PUBLIC";
        // Default privileges are set in the name of their role.
        let may_grant = self.replicates_grants
            && (new.id.kind != ObjectKind::DefaultPrivileges
                || self.subscriber_roles.get(new.note("owner")) == Some(&true));
        let is_allowed = |grant: &&PrivilegeGrant| {
            let is_initial = is_public(grant) && grant.privilege == new.note("public");
            let has_grantee =
                is_public(grant) || self.subscriber_roles.contains_key(&grant.grantee);
            old.map_or(is_initial, |old| old.grants.contains(grant)) || may_grant && has_grantee
        };
        let allowed = BTreeSet::from_iter(new.grants.iter().filter(is_allowed).cloned());
        std::mem::replace(&mut new.grants, allowed) != new.grants
    }
}

fn is_table(id: &ObjectId) -> bool {
    id.kind == ObjectKind::Table
}

/// Without the capture's function, every expression counts.
async fn read_calls(
    publisher: &Session,
) -> Result<HashSet<(String, String)>, tokio_postgres::Error> {
    let mut select = EXPRESSIONS.to_owned();
    if publisher.query_opt(MAY_FIND_CALLS, &[]).await?.is_some() {
        select += " AND walbraid_ddl.find_calls(class, id, 0) IS NOT NULL";
    }
    let rows = publisher.query(&select, &[]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

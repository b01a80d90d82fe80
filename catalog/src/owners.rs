//! Handles the owners that the subscriber's role cannot assign, such as `postgres`.
//!
//! The subscriber's role owns such an object instead. That is harmless if the publisher's owner is
//! a superuser, or if the object neither holds rows nor runs as its owner. Any other object stays
//! a difference, and must not lend the privileges of the subscriber's role to its users.

use std::collections::{BTreeMap, BTreeSet};

use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use crate::plan::grants::REVOKED_FROM_OWNER;

/// A role of the publisher that the subscriber's role cannot give objects to.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnassignableRole {
    /// It is a superuser on the publisher.
    pub is_superuser: bool,
    /// It is a superuser or a predefined role there, or may create roles.
    pub is_administrator: bool,
    /// The subscriber has no role of that name.
    pub is_missing: bool,
}

/// The roles of both servers. All names are quoted.
#[derive(Clone, Debug, Default)]
pub struct OwnerRules {
    /// The subscriber's role, which owns what it creates.
    pub own_role: String,
    /// That role, and walbraid's other roles on the subscriber.
    pub writers: BTreeSet<String>,
    /// The publisher's roles that it cannot assign.
    pub unassignable: BTreeMap<String, UnassignableRole>,
    /// The subscriber's roles that may keep a schema which an administrator owns on the publisher.
    pub schema_keepers: BTreeSet<String>,
    /// The publisher's SECURITY DEFINER routines.
    pub definers: BTreeSet<ObjectId>,
    /// Whether the subscriber's role is going to run the statements between the descriptions.
    pub runs_statements: bool,
}

/// The objects that have, or will have, another owner than on the publisher.
#[derive(Clone, Debug, Default)]
pub struct OwnerSubstitutions {
    /// For each owner, the objects for which that is harmless. Their owners are not compared.
    pub accepted: BTreeMap<String, Vec<ObjectId>>,
    /// The other objects, each with the SQL that makes the missing owner assignable.
    pub unresolved: BTreeMap<ObjectId, String>,
    /// The objects that may give less access than on the publisher until then.
    pub restricted: BTreeSet<ObjectId>,
}

impl OwnerRules {
    /// Removes the accepted differences from the descriptions. With `runs_statements`, it also
    /// removes what the subscriber's role cannot or must not do.
    pub fn substitute(
        &self,
        source: &mut CatalogSchema,
        target: &mut CatalogSchema,
    ) -> OwnerSubstitutions {
        let mut found = OwnerSubstitutions::default();
        self.omit_impossible_grants(source, target, &mut found);
        let owners = source.objects.values().filter_map(|new| {
            let owner = self.find_unassignable_owner(new, target.get(&new.id))?;
            Some((new.id.clone(), owner.to_owned()))
        });
        let owners = BTreeMap::from_iter(owners);
        self.find_unresolved(source, &owners, &mut found);
        for (id, owner) in owners {
            let is_accepted = !found.unresolved.contains_key(&id);
            if let Some(new) = source.objects.get_mut(&id)
                && (is_accepted || self.runs_statements)
            {
                self.ignore_owner(new, target.objects.get_mut(&id), &owner);
            }
            if is_accepted {
                found.accepted.entry(owner).or_default().push(id);
            }
        }
        for id in found.restricted.iter().filter(|_| self.runs_statements) {
            restrict_access(source, target.get(id), id);
        }
        found
    }

    /// Only a member of a role can set its default privileges. A superuser needs no grant.
    fn omit_impossible_grants(
        &self,
        source: &mut CatalogSchema,
        target: &CatalogSchema,
        found: &mut OwnerSubstitutions,
    ) {
        source.objects.retain(|id, new| {
            new.grants.retain(|grant| {
                let role = self.unassignable.get(&grant.grantee);
                !role.is_some_and(|role| role.is_superuser && role.is_missing)
            });
            let is_omitted = id.kind == ObjectKind::DefaultPrivileges
                && self.unassignable.contains_key(new.owner())
                && new.grants != new.initial_grants()
                && target.get(id).is_none();
            if is_omitted {
                let objects = found.accepted.entry(new.owner().to_owned()).or_default();
                objects.push(id.clone());
            }
            !is_omitted
        });
    }

    /// The owner of `new`, if another role takes its place.
    fn find_unassignable_owner<'a>(
        &self,
        new: &'a CatalogObject,
        old: Option<&CatalogObject>,
    ) -> Option<&'a str> {
        let owner = new.fact("owner")?;
        let role = self.unassignable.get(owner)?;
        let is_substituted = match old.map(CatalogObject::owner) {
            None => self.runs_statements,
            Some(present) if present == owner => false,
            Some(present) => {
                self.writers.contains(present)
                    || new.kind() == ObjectKind::Schema
                        && role.is_administrator
                        && self.schema_keepers.contains(present)
            }
        };
        is_substituted.then_some(owner)
    }

    fn runs_as_owner(&self, id: &ObjectId) -> bool {
        matches!(id.kind, ObjectKind::View | ObjectKind::MaterializedView)
            || self.definers.contains(id)
    }

    /// Finds the objects whose owner matters, and the substituted code that can reach them.
    fn find_unresolved(
        &self,
        source: &CatalogSchema,
        owners: &BTreeMap<ObjectId, String>,
        found: &mut OwnerSubstitutions,
    ) {
        let mut queue = Vec::new();
        for (id, owner) in owners {
            let Some(role) = self.unassignable.get(owner).filter(|one| !one.is_superuser) else {
                continue;
            };
            let holds_data = matches!(id.kind, ObjectKind::Table | ObjectKind::Sequence);
            if holds_data || self.runs_as_owner(id) {
                let create = role.is_missing.then(|| format!("CREATE ROLE {owner}; "));
                let grant = format!("GRANT {owner} TO {};", self.own_role);
                queue.push((id, create.unwrap_or_default() + &grant));
            }
        }
        if queue.is_empty() {
            return;
        }
        let dependents = source.dependents();
        while let Some((id, sql)) = queue.pop() {
            let is_code = self.runs_as_owner(id);
            if id.kind != ObjectKind::Column
                && found.unresolved.insert(id.clone(), sql.clone()).is_some()
            {
                continue;
            }
            if is_code || id.kind == ObjectKind::Column {
                found.restricted.insert(id.clone());
            }
            for one in dependents.get(id).into_iter().flatten() {
                let is_part = one.parent.as_ref() == Some(id);
                let reads_it = owners.contains_key(&one.id) && self.runs_as_owner(&one.id);
                match one.kind() {
                    // A rule runs as the owner of its table.
                    ObjectKind::Rule if is_part => _ = found.restricted.insert(one.id.clone()),
                    ObjectKind::Column if is_part && is_code => queue.push((&one.id, sql.clone())),
                    _ if reads_it && found.restricted.contains(id) => {
                        queue.push((&one.id, sql.clone()));
                    }
                    _ => {}
                }
            }
        }
    }

    /// An owner's own privileges are not listed as grants, so those of both owners are ignored.
    fn ignore_owner(&self, new: &mut CatalogObject, old: Option<&mut CatalogObject>, owner: &str) {
        let present = (old.as_deref()).map_or(self.own_role.as_str(), CatalogObject::owner);
        let present = present.to_owned();
        for object in [new].into_iter().chain(old) {
            (object.grants).retain(|grant| grant.grantee != owner && grant.grantee != present);
            object.facts.remove(REVOKED_FROM_OWNER);
            if self.runs_statements {
                object.facts.remove("owner");
            } else {
                object.facts.insert("owner".to_owned(), owner.to_owned());
            }
        }
    }
}

/// A routine runs as its caller, a rule is not created, and a view gets no new grant.
fn restrict_access(source: &mut CatalogSchema, old: Option<&CatalogObject>, id: &ObjectId) {
    if id.kind == ObjectKind::Rule && old.is_none() {
        source.objects.remove(id);
    }
    let Some(new) = source.objects.get_mut(id) else {
        return;
    };
    if id.kind != ObjectKind::Routine {
        (new.grants).retain(|grant| old.is_some_and(|old| old.grants.contains(grant)));
        return;
    }
    let wanted = new.fact("definition").unwrap_or_default();
    let invoker = wanted.replacen(" SECURITY DEFINER", "", 1);
    let present = old.and_then(|old| old.fact("definition"));
    let definition = match present {
        Some(present) if present.split_whitespace().eq(invoker.split_whitespace()) => {
            present.to_owned()
        }
        _ => format!("{wanted};\nALTER ROUTINE {} SECURITY INVOKER", id.name),
    };
    new.facts.insert("definition".to_owned(), definition);
}

//! Finds the application's roles, and the differences of their attributes and memberships.
//!
//! These are the roles that the publisher's database uses, their members on either server, and the
//! groups that give them access. The publisher's administrators and walbraid's roles differ between
//! servers on purpose. On the way back, so do the subscriber's administrators: the first cutover
//! has not asked for their attributes.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{CatalogRole, MembershipOptions, RoleCatalog};
use super::{RemedyStep, RoleDifference};
use crate::servers::table_sync::copy_targets::list;

pub(super) struct RoleComparison<'a> {
    source: &'a RoleCatalog,
    target: &'a RoleCatalog,
    is_way_back: bool,
    /// The roles that have access to the application's objects, on at least one server.
    users: BTreeSet<&'a str>,
    /// The roles in which a membership gives any access, on at least one server.
    privileged: BTreeSet<&'a str>,
    /// The subscriber has all of these, except for groups that it must create.
    compared: BTreeSet<&'a str>,
}

impl<'a> RoleComparison<'a> {
    pub(super) fn new(source: &'a RoleCatalog, target: &'a RoleCatalog, is_way_back: bool) -> Self {
        let is_ordinary = |role: &CatalogRole| !role.is_reserved && !role.is_administrator();
        let is_candidate = |name: &str| {
            source.test_role(name, |role| is_ordinary(role) && !role.is_builtin)
                && !target.test_role(name, |role| {
                    role.is_reserved || is_way_back && role.is_administrator()
                })
        };
        let (mut users, mut privileged) = (BTreeSet::new(), BTreeSet::new());
        for (name, role) in source.roles.iter().chain(&target.roles) {
            if role.is_used || role.is_builtin || role.is_reserved || !role.attributes.is_empty() {
                privileged.insert(name.as_str());
            }
            if is_candidate(name) && source.test_role(name, |role| role.is_used) {
                users.insert(name.as_str());
            }
        }
        let (mut wanted, mut present) = (source.list_memberships(), target.list_memberships());
        follow_edges(&mut privileged, &[&wanted[..], &present[..]].concat());
        wanted.retain(|(_, member)| is_candidate(member));
        present.retain(|(_, member)| {
            target.test_role(member, is_ordinary)
                && (is_candidate(member) || !source.roles.contains_key(*member))
        });
        follow_edges(&mut users, &[&wanted[..], &present[..]].concat());

        let mut compared = users.clone();
        compared.retain(|name| is_candidate(name) && target.roles.contains_key(*name));
        wanted.retain(|(group, _)| is_candidate(group) && privileged.contains(group));
        let upwards = Vec::from_iter(wanted.into_iter().map(|(group, member)| (member, group)));
        follow_edges(&mut compared, &upwards);
        Self {
            source,
            target,
            is_way_back,
            users,
            privileged,
            compared,
        }
    }

    pub(super) fn list_compared(&self) -> Vec<&'a str> {
        self.compared.iter().copied().collect()
    }

    /// Whether the publisher's role is neither an administrator's nor walbraid's.
    pub(super) fn is_ordinary(&self, name: &str) -> bool {
        self.source.test_role(name, |role| {
            !role.is_reserved && !role.is_builtin && !role.is_administrator()
        })
    }

    /// Whether the role has access to the application's objects.
    pub(super) fn is_user(&self, name: &str) -> bool {
        self.users.contains(name)
    }

    /// Whether this is the way back, and one of the application's roles is a member of the role.
    pub(super) fn is_group_on_way_back(&self, name: &str) -> bool {
        let is_member = |user: &&str| self.source.list_groups(user).contains_key(name);
        self.is_way_back && self.users.iter().any(is_member)
    }

    pub(super) fn list_notes(&self) -> Vec<String> {
        let can_login: fn(&CatalogRole) -> bool = |role| role.can_login;
        let creates: fn(&CatalogRole) -> bool = |role| role.has("CREATEDB");
        let (source, target) = (self.source, self.target);
        let mut notes = Vec::new();
        for (fact, test, own, other) in [
            ("log in only on the publisher", can_login, source, target),
            ("log in only on the subscriber", can_login, target, source),
            (
                "create databases only on the publisher",
                creates,
                source,
                target,
            ),
        ] {
            let mut names = Vec::from_iter(self.users.iter().copied());
            names.retain(|name| own.test_role(name, test) && !other.test_role(name, test));
            if !names.is_empty() {
                notes.push(format!("these roles can {fact}: {}", list(&names)));
            }
        }
        notes
    }

    pub(super) fn list_differences(&self) -> Vec<RoleDifference> {
        let mut found = Vec::new();
        for &name in &self.compared {
            let Some(wanted) = self.source.roles.get(name) else {
                continue;
            };
            let mut one = MemberComparison {
                all: self,
                name,
                wanted,
                found: &mut found,
            };
            if self.target.test_role(name, |role| role.is_builtin) {
                let problem = format!("role {} is the subscriber's first superuser", wanted.quoted);
                one.add(RemedyStep::Restrict, problem, None);
                continue;
            }
            let groups = self.list_wanted_groups(name);
            // Before PostgreSQL 16, the attribute is the option of all memberships.
            let inherits = match self.target.has_grant_options() || groups.is_empty() {
                true => wanted.inherits,
                false => groups.values().all(|options| options.inherit),
            };
            one.compare_attributes(inherits);
            one.find_excess(&groups);
            one.find_missing(&groups, inherits);
        }
        found
    }

    /// Nobody is advised to join an administrator.
    fn is_required(&self, group: &str) -> bool {
        match self.compared.contains(group) {
            true => !self.target.test_role(group, |role| role.is_builtin),
            false => group.starts_with("pg_"),
        }
    }

    /// The member's groups on the publisher that it must have on the subscriber, or may keep there.
    fn list_wanted_groups(&self, member: &str) -> BTreeMap<&'a str, MembershipOptions> {
        let present = self.target.list_groups(member);
        let mut groups = self.source.list_groups(member);
        groups.retain(|group, _| {
            self.privileged.contains(group)
                && (self.is_required(group) || present.contains_key(group))
        });
        groups
    }

    fn quote(&self, name: &'a str) -> &'a str {
        let role = self.target.roles.get(name).or(self.source.roles.get(name));
        role.map_or(name, |role| &role.quoted)
    }
}

/// The comparison of one role.
struct MemberComparison<'a> {
    all: &'a RoleComparison<'a>,
    name: &'a str,
    wanted: &'a CatalogRole,
    found: &'a mut Vec<RoleDifference>,
}

impl<'a> MemberComparison<'a> {
    fn add(&mut self, step: RemedyStep, problem: String, statement: Option<String>) {
        self.found.push(RoleDifference {
            step,
            name: format!("role {}", self.name),
            problem,
            statement,
        });
    }

    fn compare_attributes(&mut self, inherits: bool) {
        let (all, wanted) = (self.all, self.wanted);
        let (role, present) = (&wanted.quoted, all.target.roles.get(self.name));
        if present.is_none() {
            let problem = format!("the subscriber lacks role {role}, whose members it has");
            let create = format!("CREATE ROLE {role}");
            self.add(RemedyStep::Create, problem, Some(create));
        }
        let alter = |keyword: &str| Some(format!("ALTER ROLE {role} {keyword}"));
        let mut excess = Vec::from_iter(present.iter().flat_map(|one| &one.attributes).cloned());
        excess.retain(|one| !(wanted.has(one) || all.is_way_back && one == "CREATEDB"));
        let mut missing = Vec::new();
        if wanted.has("BYPASSRLS") && !present.is_some_and(|one| one.has("BYPASSRLS")) {
            missing.push("BYPASSRLS");
        }
        match (inherits, present.is_none_or(|one| one.inherits)) {
            (true, false) => missing.push("INHERIT"),
            (false, true) => excess.push("INHERIT".to_owned()),
            _ => {}
        }
        // Without SUPERUSER, an administrator who demotes its own role could not continue.
        for keyword in excess.iter().rev() {
            let problem = format!("role {role} has {keyword} only on the subscriber");
            self.add(
                RemedyStep::Restrict,
                problem,
                alter(&format!("NO{keyword}")),
            );
        }
        for keyword in missing {
            let problem = format!("the publisher's role {role} has {keyword}");
            self.add(RemedyStep::Extend, problem, alter(keyword));
        }
    }

    fn find_excess(&mut self, groups: &BTreeMap<&str, MembershipOptions>) {
        let (all, wanted) = (self.all, self.wanted);
        let role = &wanted.quoted;
        for grant in all.target.list_grants(self.name) {
            let name = grant.group.as_str();
            let is_exempt = |one: &CatalogRole| one.is_reserved || one.is_administrator();
            if !all.privileged.contains(name)
                || all.is_way_back && all.target.test_role(name, is_exempt)
            {
                continue;
            }
            let group = all.quote(name);
            let grantor = grant.grantor.as_ref();
            let grantor = grantor.map_or_else(String::new, |one| format!(" GRANTED BY {one}"));
            // The grants that the role has made depend on its ADMIN option.
            let cascade = if grant.options.admin { " CASCADE" } else { "" };
            let rest = format!("{group} FROM {role}{grantor}{cascade}");
            let Some(options) = groups.get(name) else {
                let problem = format!("role {role} is a member of {group} only on the subscriber");
                self.add(
                    RemedyStep::Restrict,
                    problem,
                    Some(format!("REVOKE {rest}")),
                );
                continue;
            };
            for option in grant.options.list_beyond(*options) {
                if option == "ADMIN" || all.target.has_grant_options() {
                    let problem =
                        format!("role {role} has {option} on {group} only on the subscriber");
                    let revoke = format!("REVOKE {option} OPTION FOR {rest}");
                    self.add(RemedyStep::Restrict, problem, Some(revoke));
                }
            }
        }
    }

    /// `inherits` is the attribute that the role will have on the subscriber.
    fn find_missing(&mut self, groups: &BTreeMap<&'a str, MembershipOptions>, inherits: bool) {
        let (all, wanted) = (self.all, self.wanted);
        let (role, target) = (&wanted.quoted, all.target);
        let present = target.list_groups(self.name);
        for (&name, &options) in groups {
            let (group, has) = (all.quote(name), present.get(name));
            let MembershipOptions {
                inherit,
                set,
                admin,
            } = options;
            let word = |is_on: bool| if is_on { "TRUE" } else { "FALSE" };
            let explicit = format!("WITH INHERIT {}, SET {}", word(inherit), word(set));
            let problem = format!("the publisher's role {role} is a member of {group}");
            let grant = format!("GRANT {group} TO {role}");
            let (is_complete, is_possible, grant) = if target.has_grant_options() {
                let admin = if admin { ", ADMIN TRUE" } else { "" };
                let is_complete = has.is_some_and(|has| options.list_beyond(*has).is_empty());
                (is_complete, true, format!("{grant} {explicit}{admin}"))
            } else {
                let is_complete = has.is_some_and(|has| has.admin || !admin);
                let admin = if admin { " WITH ADMIN OPTION" } else { "" };
                (is_complete, set && inherit == inherits, grant + admin)
            };
            let exists = all.compared.contains(name) || target.roles.contains_key(name);
            if !(is_possible && exists) {
                let major = target.major;
                let problem =
                    format!("{problem} {explicit}, which PostgreSQL {major} cannot express");
                self.add(RemedyStep::Extend, problem, None);
            } else if !is_complete && all.is_required(name) {
                let how = has.map_or("", |_| " with more options");
                self.add(RemedyStep::Extend, problem + how, Some(grant));
            }
        }
    }
}

/// Adds all roles that the edges lead to.
fn follow_edges<'a>(roles: &mut BTreeSet<&'a str>, edges: &[(&'a str, &'a str)]) {
    loop {
        let count = roles.len();
        for &(from, to) in edges {
            if roles.contains(from) {
                roles.insert(to);
            }
        }
        if roles.len() == count {
            return;
        }
    }
}

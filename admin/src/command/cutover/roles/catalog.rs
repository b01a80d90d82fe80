//! Reads a server's roles and memberships, with the same meaning on every version.

use std::collections::BTreeMap;

use walbraid_schemas::Stop;

use crate::servers::session::Session;

/// The roles in `$1` are walbraid's, like those that have the record of `init`. Some providers
/// have a group for administrators that no attribute gives away.
const ROLES: &str = "
SELECT rolname::text, quote_ident(rolname),
    array_remove(ARRAY[CASE WHEN rolsuper THEN 'SUPERUSER' END,
        CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
        CASE WHEN rolreplication THEN 'REPLICATION' END,
        CASE WHEN rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN rolbypassrls THEN 'BYPASSRLS' END], NULL),
    rolinherit, rolcanlogin, oid < 16384,
    rolname = ANY ($1::text[])
        OR rolname IN ('walbraid_origins', 'rds_superuser', 'azure_pg_admin')
        OR starts_with(rolname, 'walbraid_state_') AND NOT rolcanlogin
        OR coalesce(shobj_description(oid, 'pg_authid'), '') ~ '(^|\n)walbraid init: ',
    oid IN (SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
            WHERE datname = current_database() AND objid >= 16384)
FROM pg_roles";

/// Before PostgreSQL 16, the member's attribute decides on inheritance, every member may SET ROLE,
/// and the grantor has no meaning. A superuser's grants are those of the role with OID 10.
const GRANTS: &str = "
SELECT r.rolname::text, pg_get_userbyid(roleid)::text,
    coalesce((j ->> 'inherit_option')::boolean, r.rolinherit),
    coalesce((j ->> 'set_option')::boolean, true), admin_option,
    CASE WHEN j ? 'set_option' AND grantor <> 10 THEN quote_ident(pg_get_userbyid(grantor)) END
FROM pg_auth_members m JOIN pg_roles r ON r.oid = member, to_jsonb(m) j ORDER BY 1, 2, 6";

#[derive(Debug, Default)]
pub(super) struct CatalogRole {
    /// The name for SQL.
    pub(super) quoted: String,
    /// The attributes that widen its access, as keywords.
    pub(super) attributes: Vec<String>,
    pub(super) inherits: bool,
    pub(super) can_login: bool,
    /// It is a predefined role or the bootstrap superuser.
    pub(super) is_builtin: bool,
    /// It is walbraid's or the provider's.
    pub(super) is_reserved: bool,
    /// It owns an object in this database, or has a privilege or a policy on one.
    pub(super) is_used: bool,
}

impl CatalogRole {
    pub(super) fn has(&self, attribute: &str) -> bool {
        self.attributes.iter().any(|one| one == attribute)
    }

    pub(super) fn is_administrator(&self) -> bool {
        self.has("SUPERUSER") || self.has("CREATEROLE") || self.has("REPLICATION")
    }
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct MembershipOptions {
    pub(super) inherit: bool,
    pub(super) set: bool,
    pub(super) admin: bool,
}

impl MembershipOptions {
    pub(super) fn unite(self, other: Self) -> Self {
        Self {
            inherit: self.inherit || other.inherit,
            set: self.set || other.set,
            admin: self.admin || other.admin,
        }
    }

    /// The keywords of the options that `other` lacks.
    pub(super) fn list_beyond(self, other: Self) -> Vec<&'static str> {
        let options = [
            ("INHERIT", self.inherit && !other.inherit),
            ("SET", self.set && !other.set),
            ("ADMIN", self.admin && !other.admin),
        ];
        let beyond = options.into_iter().filter(|(_, is_beyond)| *is_beyond);
        beyond.map(|(keyword, _)| keyword).collect()
    }
}

/// From PostgreSQL 16, a membership has one grant for each grantor.
#[derive(Debug)]
pub(super) struct RoleGrant {
    pub(super) group: String,
    pub(super) options: MembershipOptions,
    /// The quoted name, if REVOKE needs it.
    pub(super) grantor: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct RoleCatalog {
    pub(super) major: u32,
    pub(super) roles: BTreeMap<String, CatalogRole>,
    /// By member. A grant without any option has no effect, and is left out.
    pub(super) grants: BTreeMap<String, Vec<RoleGrant>>,
}

impl RoleCatalog {
    /// `own` names walbraid's roles on both servers.
    pub(super) async fn read(server: &Session, own: &[&str]) -> Result<Self, Stop> {
        let mut catalog = Self {
            major: server.server_version().major,
            ..Self::default()
        };
        for row in server.fetch_all(ROLES, &[&own]).await? {
            let role = CatalogRole {
                quoted: row.get(1),
                attributes: row.get(2),
                inherits: row.get(3),
                can_login: row.get(4),
                is_builtin: row.get(5),
                is_reserved: row.get(6),
                is_used: row.get(7),
            };
            catalog.roles.insert(row.get(0), role);
        }
        for row in server.fetch_all(GRANTS, &[]).await? {
            let grant = RoleGrant {
                group: row.get(1),
                options: MembershipOptions {
                    inherit: row.get(2),
                    set: row.get(3),
                    admin: row.get(4),
                },
                grantor: row.get(5),
            };
            if grant.options != MembershipOptions::default() {
                catalog.grants.entry(row.get(0)).or_default().push(grant);
            }
        }
        Ok(catalog)
    }

    /// Whether a membership has its own INHERIT and SET options.
    pub(super) fn has_grant_options(&self) -> bool {
        self.major >= 16
    }

    /// Whether the role exists and passes the test.
    pub(super) fn test_role(&self, name: &str, test: impl Fn(&CatalogRole) -> bool) -> bool {
        self.roles.get(name).is_some_and(test)
    }

    pub(super) fn list_grants(&self, member: &str) -> &[RoleGrant] {
        self.grants.get(member).map_or(&[], Vec::as_slice)
    }

    /// The member's groups, with the options of all grantors together.
    pub(super) fn list_groups(&self, member: &str) -> BTreeMap<&str, MembershipOptions> {
        let mut groups = BTreeMap::<&str, MembershipOptions>::new();
        for grant in self.list_grants(member) {
            let options = groups.entry(&grant.group).or_default();
            *options = options.unite(grant.options);
        }
        groups
    }

    /// Each membership, as its group and its member.
    pub(super) fn list_memberships(&self) -> Vec<(&str, &str)> {
        let mut pairs = Vec::new();
        for (member, grants) in &self.grants {
            pairs.extend((grants.iter()).map(|grant| (grant.group.as_str(), member.as_str())));
        }
        pairs
    }
}

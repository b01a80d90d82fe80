//! Tells quickly whether the definitions that a command has read are still the same.
//!
//! A running application changes the catalog all the time, with temporary tables, TRUNCATE and
//! REFRESH. So do the other users of a partly published database, and those of the server's other
//! databases. None of that counts here.

use std::collections::BTreeSet;

use tokio_postgres::Error;
use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::ddl::CAPTURE_SCHEMA;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_subscriber::local_views::VIEWS_SCHEMA;

use crate::servers::published::ForeignSchemas;
use crate::servers::publisher::scope::{PublishedScope, REVERSE_SCHEMA};
use crate::servers::session::Session;
use crate::servers::write_gate::step::GATE_SCHEMA;

/// Sums hashes of catalog rows. A row's `xmin` stands for its contents, except in `pg_class`, whose
/// rows also change with a table's files. Relations count in the schemas `$3`, or in all with `$2`.
/// Types and functions count in every schema but `$1`, because a definition can use any.
///
/// Memberships are shared by all databases. One counts if its member has access to an object in
/// scope, and its group gives any access here. As in the cutover's comparison of roles, the members
/// that are administrators or walbraid's roles are left out.
const VERSION: &str = "
WITH RECURSIVE schemas AS MATERIALIZED (
    SELECT oid, xmin, $2 OR nspname = ANY ($3::text[]) AS is_in_scope FROM pg_namespace
    WHERE nspname !~ '^pg_' AND nspname <> ALL ($1::text[])),
schemas_in_scope AS (SELECT oid FROM schemas WHERE is_in_scope),
relations AS MATERIALIZED (
    SELECT c.oid, row(c.oid, relname, relnamespace, relowner, relpersistence, relrowsecurity,
                      relforcerowsecurity, relreplident, relacl, reloptions)::text AS definition
    FROM pg_class c JOIN schemas n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND (is_in_scope OR relkind = 'c')),
relation_parts (relation, version) AS (
    SELECT attrelid, xmin FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0
    UNION ALL SELECT adrelid, xmin FROM pg_attrdef
    UNION ALL SELECT conrelid, xmin FROM pg_constraint
    UNION ALL SELECT objoid, xmin FROM pg_description WHERE classoid = 'pg_class'::regclass
    UNION ALL SELECT indrelid, xmin FROM pg_index
    UNION ALL SELECT inhparent, xmin FROM pg_inherits
    UNION ALL SELECT polrelid, xmin FROM pg_policy
    UNION ALL SELECT ev_class, xmin FROM pg_rewrite
    UNION ALL SELECT seqrelid, xmin FROM pg_sequence
    UNION ALL SELECT stxrelid, xmin FROM pg_statistic_ext
    -- This shows a rename that was undone.
    UNION ALL SELECT typrelid, xmin FROM pg_type
    UNION ALL SELECT tgrelid, xmin FROM pg_trigger),
schema_parts (namespace, version) AS (
    SELECT typnamespace, xmin FROM pg_type WHERE typrelid = 0 AND typelem = 0
    UNION ALL SELECT connamespace, xmin FROM pg_constraint WHERE conrelid = 0
    UNION ALL SELECT collnamespace, xmin FROM pg_collation
    UNION ALL SELECT objoid, xmin FROM pg_description WHERE classoid = 'pg_namespace'::regclass
    UNION ALL SELECT oprnamespace, xmin FROM pg_operator
    UNION ALL SELECT defaclnamespace, xmin FROM pg_default_acl
    UNION ALL SELECT typnamespace, e.xmin FROM pg_enum e JOIN pg_type t ON t.oid = enumtypid
    UNION ALL SELECT pronamespace, xmin FROM pg_proc),
used_roles (id) AS (
    SELECT DISTINCT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
    WHERE datname = current_database() AND (classid, objid) IN (
        SELECT 'pg_class'::regclass::oid, oid FROM relations
        UNION ALL SELECT tableoid, oid FROM pg_policy WHERE polrelid IN (SELECT oid FROM relations)
        UNION ALL SELECT tableoid, oid FROM pg_default_acl
            WHERE defaclnamespace = 0 OR defaclnamespace IN (TABLE schemas_in_scope)
        UNION ALL SELECT tableoid, oid FROM pg_namespace WHERE oid IN (TABLE schemas_in_scope)
        UNION ALL SELECT tableoid, oid FROM pg_type WHERE typnamespace IN (TABLE schemas_in_scope)
        UNION ALL SELECT tableoid, oid FROM pg_proc
            WHERE pronamespace IN (TABLE schemas_in_scope))),
privileged_roles (id) AS (
    SELECT oid FROM pg_roles
    WHERE oid < 16384 OR oid IN (TABLE used_roles)
        OR rolsuper OR rolcreaterole OR rolcreatedb OR rolreplication OR rolbypassrls
    UNION SELECT member FROM pg_auth_members JOIN privileged_roles ON id = roleid),
memberships AS MATERIALIZED (
    SELECT roleid, member, m.xmin FROM pg_auth_members m JOIN pg_roles r ON r.oid = member
    WHERE roleid IN (TABLE privileged_roles) AND NOT (rolsuper OR rolcreaterole OR rolreplication)
        AND coalesce(shobj_description(r.oid, 'pg_authid'), '') !~ '(^|\n)walbraid init: '),
users (id) AS (
    TABLE used_roles UNION SELECT member FROM memberships JOIN users ON id = roleid),
users_and_groups (id) AS (
    TABLE users UNION SELECT roleid FROM memberships JOIN users_and_groups ON id = member),
versions (version) AS (
    -- With stale statistics, a join would scan some catalogs once for each relation.
    SELECT version FROM relation_parts WHERE (relation IN (SELECT oid FROM relations)) IS TRUE
    UNION ALL SELECT version FROM schema_parts WHERE namespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT xmin FROM schemas WHERE is_in_scope
    UNION ALL SELECT xmin FROM memberships WHERE member IN (TABLE users_and_groups)
    UNION ALL SELECT xmin FROM pg_cast
    UNION ALL SELECT xmin FROM pg_default_acl WHERE defaclnamespace = 0
    -- The comment on a table's row type holds walbraid's own records.
    UNION ALL SELECT xmin FROM pg_description
        WHERE objoid >= 16384 AND classoid <> ALL ('{pg_class,pg_namespace}'::regclass[])
            AND objoid NOT IN (SELECT reltype FROM pg_class WHERE relkind IN ('r', 'p'))
    UNION ALL SELECT xmin FROM pg_extension
    UNION ALL SELECT xmin FROM pg_publication
    UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_publication'::regclass)
SELECT row((SELECT sum(hashtextextended(definition, 0)) FROM relations),
           (SELECT sum(hashtextextended(version::text, 0)) FROM versions))::text";

/// A value that changes with every migration of the stream's part of one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SchemaVersion(String);

/// The schemas of one server that a [`SchemaVersion`] covers, under that server's names.
#[derive(Clone)]
pub(crate) struct WatchedSchemas {
    ignored: Vec<String>,
    has_all_tables: bool,
    published: Vec<String>,
}

impl WatchedSchemas {
    pub(crate) fn of_publisher(scope: &PublishedScope, map: &SchemaMap) -> Self {
        let mut watched = Self::new(scope);
        for schema in &mut watched.published {
            let source = map.restore_schema(schema).to_owned();
            *schema = source;
        }
        watched
    }

    pub(crate) fn of_subscriber(scope: &PublishedScope, foreign: &ForeignSchemas) -> Self {
        let mut watched = Self::new(scope);
        watched.ignored.extend_from_slice(foreign.names());
        watched
    }

    /// The tables in these schemas that the role may lock, as a list for SQL. `None` if there are
    /// none, or too many for the server's lock table.
    pub(crate) async fn list_tables(&self, server: &Session) -> Result<Option<String>, Error> {
        let select = "
            SELECT CASE WHEN count(*) <= 1000 THEN string_agg('ONLY ' || c.oid::regclass, ', ') END
                AS tables
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
                AND nspname <> ALL ($1::text[]) AND ($2 OR nspname = ANY ($3::text[]))
                AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')";
        server
            .query_one(
                select,
                &[&self.ignored, &self.has_all_tables, &self.published],
            )
            .await?
            .try_get("tables")
    }

    fn new(scope: &PublishedScope) -> Self {
        let own = [
            OWN_SCHEMA,
            CAPTURE_SCHEMA,
            REVERSE_SCHEMA,
            GATE_SCHEMA,
            VIEWS_SCHEMA,
        ];
        let of_tables = scope.tables.iter().map(|table| &table.schema);
        let published = BTreeSet::from_iter(of_tables.chain(&scope.schemas));
        Self {
            ignored: own.map(str::to_owned).into(),
            has_all_tables: scope.has_all_tables,
            published: published.into_iter().cloned().collect(),
        }
    }
}

impl SchemaVersion {
    /// Reads it with one query, which locks only catalogs.
    pub(crate) async fn read(server: &Session, scope: &WatchedSchemas) -> Result<Self, Error> {
        let row = server
            .query_one(
                VERSION,
                &[&scope.ignored, &scope.has_all_tables, &scope.published],
            )
            .await?;
        Ok(Self(row.try_get(0)?))
    }
}

//! Finds *row code*: the functions and expressions that run while rows are applied.
//!
//! It runs as the apply role, so its owners must be trusted. It also expects the search path of
//! the application, which the sessions that write rows get only where that is safe.

use std::sync::LazyLock;

use tokio_postgres::types::{Oid, ToSql, Type};
use tokio_postgres::{Client, Error};
use walbraid_schemas::sql::mentions::expand_mentions;
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::sql::restricted_calls::expand_restricted_calls;

use crate::state_role::select_state_roles;

static REACHED: LazyLock<String> = LazyLock::new(|| {
    expand_restricted_calls(&expand_mentions(include_str!("row_code/reached.sql")))
});

/// A query for the routines that a replica trigger, or an expression of a table or domain, calls.
const CALLED_ROUTINES: &str = "
SELECT p.* FROM pg_proc p WHERE oid >= 16384 AND EXISTS (
    SELECT FROM pg_depend WHERE (refclassid, refobjid, deptype) = (p.tableoid, p.oid, 'n')
        AND CASE WHEN classid = 'pg_trigger'::regclass THEN EXISTS (
            SELECT FROM pg_trigger WHERE oid = objid AND tgenabled IN ('R', 'A')
                AND NOT starts_with(tgname, 'walbraid_track_'))
        ELSE classid NOT IN ('pg_proc'::regclass, 'pg_rewrite'::regclass, 'pg_policy'::regclass,
            'pg_event_trigger'::regclass) END OFFSET 0)
    AND (SELECT lanname NOT IN ('c', 'internal') FROM pg_language WHERE oid = prolang)
    AND pronamespace IS DISTINCT FROM to_regnamespace('walbraid')";

/// A query with a row if any expression of a table or domain has a restricted call.
const RESTRICTED_CALL: &str = r"
SELECT FROM (
    SELECT string_agg(DISTINCT call[1], ' ') AS tree FROM (
        SELECT adbin::text FROM pg_attrdef
        UNION ALL SELECT conbin::text FROM pg_constraint WHERE oid >= 16384
        UNION ALL SELECT concat(indexprs, indpred) FROM pg_index
        UNION ALL SELECT partexprs::text FROM pg_partitioned_table
        UNION ALL SELECT stxexprs::text FROM pg_statistic_ext
        UNION ALL SELECT typdefaultbin::text FROM pg_type WHERE typtype = 'd' AND oid >= 16384
    ) stored (expression), regexp_matches(expression, ':(?:op)?funcid \d+', 'g') call
) called, LATERAL {restricted calls in tree} calls LIMIT 1";

/// An expression for the search path that the database gives its sessions.
pub(crate) const DEFAULT_SEARCH_PATH: &str = "coalesce((
    SELECT substr(setting, length('search_path=') + 1)
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
    WHERE datname = current_database() AND setrole = 0 AND starts_with(setting, 'search_path=')),
    (SELECT boot_val FROM pg_settings WHERE name = 'search_path'))";

/// Where a search for code begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct CodeSearch<'a> {
    /// Tables whose rows are written, and views that are read.
    pub relations: &'a [Oid],
    /// The names of functions, in any schema.
    pub functions: &'a [String],
    /// The schemas whose domains and casts any table may come to use.
    pub schemas: &'a [String],
    /// Whether the triggers that fire in replica mode count, as they do on the subscriber.
    pub has_triggers: bool,
}

/// A routine, or an expression with a restricted call, of an untrusted owner. Names are unquoted.
#[derive(Clone, Debug)]
pub struct UntrustedCode {
    pub owner: String,
    /// The schema of the routine, or of the expression's table, view or domain.
    pub schema: String,
    /// The name in that schema.
    pub name: String,
    /// The code as a message names it.
    pub object: String,
}

impl CodeSearch<'_> {
    /// The code whose owner is neither a superuser of this server nor `trusted`, routines first.
    pub async fn find_untrusted(
        &self,
        client: &Client,
        trusted: &[String],
    ) -> Result<Vec<UntrustedCode>, Error> {
        let parameters: [(&(dyn ToSql + Sync), Type); 5] = [
            (&self.relations, Type::OID_ARRAY),
            (&self.functions, Type::TEXT_ARRAY),
            (&trusted, Type::TEXT_ARRAY),
            (&self.schemas, Type::TEXT_ARRAY),
            (&self.has_triggers, Type::BOOL),
        ];
        let mut found = Vec::new();
        for row in client.query_typed(&REACHED, &parameters).await? {
            found.push(UntrustedCode {
                owner: row.try_get("owner")?,
                schema: row.try_get("schema")?,
                name: row.try_get("name")?,
                object: row.try_get("object")?,
            });
        }
        Ok(found)
    }
}

/// The `configured` roles, those that have the privileges of the subscriber's role anyway, and the
/// one among whose members the administrator has shared schema `walbraid`.
pub async fn list_trusted(
    subscriber: &Client,
    configured: &[String],
) -> Result<Vec<String>, Error> {
    let select = format!(
        "SELECT rolname::text FROM pg_roles
         WHERE pg_has_role(oid, current_user, 'USAGE') OR rolname IN ({})",
        select_state_roles()
    );
    let mut trusted = configured.to_vec();
    for row in subscriber.query_typed(&select, &[]).await? {
        trusted.push(row.try_get("rolname")?);
    }
    Ok(trusted)
}

/// Whether any table or domain of the database calls a routine that a role has written.
pub async fn has_called_routines(client: &Client) -> Result<bool, Error> {
    let select = format!("SELECT FROM ({CALLED_ROUTINES}) called LIMIT 1");
    Ok(!client.query_typed(&select, &[]).await?.is_empty())
}

/// False if no [`CodeSearch`] from a table can find anything. It takes much less time than one.
pub async fn may_have_row_code(client: &Client) -> Result<bool, Error> {
    let select = expand_restricted_calls(RESTRICTED_CALL);
    Ok(has_called_routines(client).await? || !client.query_typed(&select, &[]).await?.is_empty())
}

/// A query whose column `path` is the search path for writing rows. Unless `expects_calls`, it is
/// the pinned one while no table calls a routine.
///
/// It has those schemas of the database's default path in which only `trusted` roles have or can
/// create functions. Anybody else could overload a name that is then called as the apply role.
pub fn select_search_path(trusted: &[String], expects_calls: bool) -> String {
    let trusted = Vec::from_iter(trusted.iter().map(|role| literal(role))).join(", ");
    format!(
        r#"SELECT concat('pg_catalog, ',
            CASE WHEN {expects_calls} OR EXISTS ({CALLED_ROUTINES}) THEN (
            SELECT string_agg(quote_ident(nspname) || ', ', '' ORDER BY place)
            FROM regexp_matches({DEFAULT_SEARCH_PATH}, '(?:"[^"]*")+|[^, ]+', 'g')
                WITH ORDINALITY listed (item, place)
            JOIN pg_namespace n ON item[1] IN (nspname, '"' || replace(nspname, '"', '""') || '"')
            WHERE NOT starts_with(nspname, 'pg_') AND NOT EXISTS (
                SELECT FROM pg_roles r
                WHERE NOT (starts_with(rolname, 'pg_') OR rolname = ANY (ARRAY[{trusted}]::name[])
                        OR pg_has_role(r.oid, current_user, 'USAGE'))
                    AND (has_schema_privilege(r.oid, n.oid, 'CREATE') OR r.oid IN (
                        SELECT proowner FROM pg_proc WHERE pronamespace = n.oid
                        UNION ALL SELECT oprowner FROM pg_operator WHERE oprnamespace = n.oid)))
        ) END, 'pg_temp') AS path"#
    )
}

/// The statement that gives a session that search path.
pub fn set_search_path_sql(trusted: &[String]) -> String {
    let select = select_search_path(trusted, false);
    format!("SELECT set_config('search_path', path, false) FROM ({select}) chosen")
}

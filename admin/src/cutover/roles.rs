//! Compares what the application's roles have outside the schema: memberships, settings and
//! attributes.
//!
//! No event trigger sees these, so they are never replicated.

use tokio_postgres::Row;
use walbraid_schemas::Stop;

use super::obstacle::CutoverObstacle;
use crate::copies::copy_targets::list;
use crate::operator::Operator;
use crate::options::diagnosis::ObstacleKind;
use crate::schema_diff::SchemaComparer;
use crate::session::Session;

/// The roles that own objects or hold privileges in this database, with their members.
/// Administrators and walbraid's roles differ between servers on purpose. The latter are `$1`, and
/// those that have the record of `init`.
const APPLICATION_ROLES: &str = "
WITH RECURSIVE ordinary AS (
    SELECT oid, rolname, rolcanlogin FROM pg_roles
    WHERE oid >= 16384 AND NOT rolsuper AND NOT rolcreaterole AND NOT rolreplication
        AND rolname <> ALL ($1::text[]) AND rolname <> 'walbraid_origins'
        AND coalesce(shobj_description(oid, 'pg_authid'), '') !~ '(^|\n)walbraid init: '),
used (oid) AS (
    SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
    WHERE datname = current_database() AND refobjid IN (SELECT oid FROM ordinary)
        AND objid >= 16384
    UNION SELECT member FROM used JOIN pg_auth_members ON roleid = used.oid
    WHERE member IN (SELECT oid FROM ordinary))
SELECT rolname::text, rolcanlogin FROM ordinary JOIN used USING (oid) ORDER BY 1";

const LOGINS: &str = "SELECT rolname::text, rolcanlogin FROM pg_roles WHERE rolname = ANY ($1)";

/// The settings that change what an application's SQL means, and what the roles `$2` may see. Each
/// has a name, a description, the statement that makes it in database `$1`, and a value that is not
/// shown: an application's own setting can be a secret. A list such as `search_path` is stored in
/// SQL syntax.
const FACTS: &str = "
SELECT name, CASE setdatabase WHEN 0 THEN format('role %s sets %s', setrole::regrole, name)
        ELSE 'database sets ' || name END,
    format('ALTER %s SET %s = %s',
        CASE WHEN setrole = 0 THEN format('DATABASE %I', $1::text)
            WHEN setdatabase = 0 THEN format('ROLE %I', pg_get_userbyid(setrole))
            ELSE format('ROLE %s IN DATABASE %I', setrole::regrole, $1::text) END,
        name, CASE name WHEN 'search_path' THEN value WHEN 'TimeZone' THEN quote_literal(value)
            ELSE '(its value in pg_db_role_setting)' END), value
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting,
     split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value,
     LATERAL (SELECT pg_get_userbyid(setrole) = ANY ($2::text[])) role (is_listed)
WHERE (d.datname = current_database() OR setdatabase = 0 AND is_listed)
    AND (name IN ('search_path', 'TimeZone') OR is_listed AND (name LIKE '%.%' OR name = 'role'))
UNION
SELECT 'role ' || m, format('role %I is a member of %I', m, g), format('GRANT %I TO %I', g, m), ''
FROM pg_auth_members, pg_get_userbyid(member) m, pg_get_userbyid(roleid) g
WHERE m = ANY ($2::text[])
    AND (g = ANY ($2::text[]) OR g IN ('pg_read_all_data', 'pg_write_all_data'))
UNION
SELECT 'role ' || rolname, format('role %I has BYPASSRLS', rolname),
    format('ALTER ROLE %I BYPASSRLS', rolname), ''
FROM pg_roles WHERE rolname = ANY ($2::text[]) AND rolbypassrls
ORDER BY 3";

/// The session's role, its database, and whether every role may connect to that.
const SESSION: &str = "
SELECT current_user::text, current_database()::text,
    has_database_privilege('public', current_database(), 'CONNECT')";

/// One obstacle for each setting, membership or attribute that the subscriber lacks. Logins get
/// only a note, because they may differ on purpose until the switch.
pub(super) async fn obstacles(
    servers: &SchemaComparer,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let (publisher, subscriber) = (&servers.publisher, &servers.subscriber);
    let source = publisher.fetch_one(SESSION, &[]).await?;
    let target = subscriber.fetch_one(SESSION, &[]).await?;
    if !source.get::<_, bool>(2) && target.get(2) {
        operator.report(
            "note      every role may connect to the subscriber's database, but not to the \
             publisher's",
        );
    }
    let own: Vec<&str> = vec![source.get(0), target.get(0)];
    let wanted = publisher.fetch_all(APPLICATION_ROLES, &[&own]).await?;
    let wanted = Vec::from_iter(wanted.iter().map(read_login));
    let names = Vec::from_iter(wanted.iter().map(|(name, _)| name));
    let present = subscriber.fetch_all(LOGINS, &[&names]).await?;
    let present = Vec::from_iter(present.iter().map(read_login));
    for (server, own, other) in [
        ("publisher", &wanted, &present),
        ("subscriber", &present, &wanted),
    ] {
        let only = own.iter().filter(|one| one.1 && !other.contains(one));
        let names = list(&Vec::from_iter(only.map(|(name, _)| name)));
        if !names.is_empty() {
            operator.report(&format!(
                "note      these roles can log in only on the {server}: {names}"
            ));
        }
    }
    let shared = Vec::from_iter(present.iter().map(|(name, _)| name));
    let database: &str = target.get(1);
    let read = async |server: &Session| server.fetch_all(FACTS, &[&database, &shared]).await;
    let has = read(subscriber).await?;
    let mut found = Vec::new();
    for row in read(publisher).await? {
        let (name, fact, sql): (&str, &str, &str) = (row.get(0), row.get(1), row.get(2));
        let value: &str = row.get(3);
        if has
            .iter()
            .all(|other| (other.get(2), other.get(3)) != (sql, value))
        {
            let text = format!("the publisher's {fact}. Run this on the subscriber: {sql};");
            found.push(CutoverObstacle::new(ObstacleKind::Schema, name, text));
        }
    }
    Ok(found)
}

fn read_login(row: &Row) -> (String, bool) {
    (row.get(0), row.get(1))
}

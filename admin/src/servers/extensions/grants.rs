//! Compares the application's privileges on extensions' objects. The schema comparison leaves those
//! objects out, and only an administrator can change them.

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use crate::servers::session::Session;

pub(crate) const DIFFERENCE: &str =
    "the subscriber lacks GRANT or REVOKE commands on the objects of extensions";

/// Defines `object`: the extensions' relations, routines and schemas.
const WITH_OBJECTS: &str = "
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e'
), relation AS (
    SELECT c.tableoid AS class, c.oid, relkind, relnamespace, relowner, relacl
    FROM member JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
    WHERE relkind IN ('r', 'p', 'v', 'm', 'S')
), object (kind, class, id, owner, acl, default_acl) AS (
    SELECT 'TABLE', class, oid, relowner, relacl, acldefault('r', relowner)
    FROM relation WHERE relkind <> 'S'
    UNION ALL SELECT 'SEQUENCE', class, oid, relowner, relacl, acldefault('s', relowner)
    FROM relation WHERE relkind = 'S'
    UNION ALL SELECT 'ROUTINE', p.tableoid, p.oid, proowner, proacl, acldefault('f', proowner)
    FROM member JOIN pg_proc p ON (p.tableoid, p.oid) = (classid, objid)
    UNION ALL SELECT 'SCHEMA', tableoid, oid, nspowner, nspacl, acldefault('n', nspowner)
    FROM pg_namespace WHERE (tableoid, oid) IN (TABLE member) OR nspname <> 'public'
        AND oid IN (SELECT relnamespace FROM relation WHERE relkind = 'r'))";

/// The privileges of ordinary roles, and those that PUBLIC has got or lost since CREATE EXTENSION.
const WANTED: &str = "
SELECT json_agg(json_build_object('kind', kind, 'grantee', coalesce(rolname, 'public'),
    'name', (pg_identify_object(class, id, 0)).identity, 'privilege', privilege_type,
    'is_granted', is_granted))::text AS wanted
FROM object LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (class, id, 0), LATERAL (
    SELECT grantee, privilege_type, bool_or(is_present) AS is_granted
    FROM (SELECT *, true AS is_present FROM aclexplode(nullif(coalesce(acl, default_acl), '{}'))
        UNION ALL SELECT *, false FROM aclexplode(nullif(coalesce(initprivs, default_acl), '{}'))
        WHERE grantee = 0) a
    GROUP BY 1, 2 HAVING count(DISTINCT is_present) = 1) p
LEFT JOIN pg_roles r ON r.oid = p.grantee
WHERE privilege_type <> 'MAINTAIN'
    AND (rolsuper OR rolreplication OR rolname = current_user) IS NOT TRUE";

/// A role that has a privilege only through PUBLIC needs its own once that is revoked. Other checks
/// report a missing extension or role.
const MISSING: &str = ", named AS MATERIALIZED (
    SELECT kind, id, (pg_identify_object(class, id, 0)).identity AS name FROM object
), compared AS MATERIALIZED (
    SELECT *, is_granted <> CASE kind
        WHEN 'TABLE' THEN has_table_privilege(grantee, id, privilege)
        WHEN 'SEQUENCE' THEN has_sequence_privilege(grantee, id, privilege)
        WHEN 'ROUTINE' THEN has_function_privilege(grantee, id, privilege)
        ELSE has_schema_privilege(grantee, id, privilege) END AS differs
    FROM named NATURAL JOIN json_to_recordset($1::text::json)
        AS w (kind text, name text, grantee name, privilege text, is_granted boolean)
    WHERE grantee = 'public' OR grantee IN (SELECT rolname FROM pg_roles))
SELECT format(CASE WHEN is_granted THEN 'GRANT %s ON %s %s TO %I'
        ELSE 'REVOKE %s ON %s %s FROM %I' END,
    string_agg(privilege, ', ' ORDER BY privilege), kind, name, grantee) AS statement
FROM compared WHERE differs OR (kind, id, privilege) IN (
    SELECT kind, id, privilege FROM compared WHERE differs AND NOT is_granted)
GROUP BY is_granted, kind, name, grantee ORDER BY 1";

/// The tables in extensions' schemas whose owner could not have created them, with the remedy.
const FOREIGN_TABLES: &str = "
SELECT nspname, relname, format('GRANT USAGE, CREATE ON SCHEMA %I TO %s;', nspname,
    relowner::regrole) AS statement
FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE n.oid IN (SELECT extnamespace FROM pg_extension WHERE extconfig IS NOT NULL)
    AND relkind IN ('r', 'p') AND NOT has_schema_privilege(relowner, n.oid, 'CREATE')";

/// Replaces the hint of a refused creation if one of `tables` is such a table, like a template of
/// pg_partman that a superuser has set up. Only a superuser could give it that owner again.
pub(crate) async fn explain_refusal(publisher: &Session, tables: &[TableName], stop: Stop) -> Stop {
    if stop.kind != StopKind::MissingRight {
        return stop;
    }
    for row in publisher
        .fetch_all(FOREIGN_TABLES, &[])
        .await
        .unwrap_or_default()
    {
        let table = TableName::new(row.get::<_, &str>("nspname"), row.get::<_, &str>("relname"));
        if tables.contains(&table) {
            return stop.hint(format!(
                "The owner of table {table} may not create tables in that extension's schema. Run \
                 this on both servers, and repeat the command: {}",
                row.get::<_, &str>("statement")
            ));
        }
    }
    stop
}

/// The statements that give the subscriber the publisher's privileges.
pub(crate) async fn list_missing(
    publisher: &Session,
    subscriber: &Session,
) -> Result<Vec<String>, Stop> {
    let row = publisher
        .fetch_one(&format!("{WITH_OBJECTS}{WANTED}"), &[])
        .await?;
    let Some(wanted) = row.get::<_, Option<&str>>("wanted") else {
        return Ok(Vec::new());
    };
    let rows = subscriber
        .fetch_all(&format!("{WITH_OBJECTS}{MISSING}"), &[&wanted])
        .await?;
    Ok(rows.iter().map(|row| row.get("statement")).collect())
}

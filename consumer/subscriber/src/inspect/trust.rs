//! Finds the roles that could gain the privileges of walbraid's role.
//!
//! Defaults, constraints, index expressions and triggers run as the role that writes the row.
//! Switching to the owner with SET ROLE would not help, because that code can switch back.

use crate::config::ReplicationSettings;
use tokio_postgres::{Client, Error};
use walbraid_reader::error::Failure;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use super::published::Published;
use crate::row_code::list_trusted;
use crate::store::schema::{self, UPGRADE_HINT, VERSION};

/// Objects that a finding names.
const EXAMPLES_MAX: usize = 3;

/// For each owner that lacks the current role's privileges: the tables that it owns, and the types
/// and functions that their rows pass through. `$3` adds the `walbraid` schema, and the triggers
/// that fire in replica mode. `$4` lists the trusted owners. OIDs below 16384 are built in.
const OWNERS: &str = "
WITH RECURSIVE used (class, oid) AS (
    SELECT 'pg_class'::regclass::oid, c.oid
    FROM unnest($1::text[], $2::text[]) AS w (schema, name)
    JOIN pg_namespace n ON n.nspname = w.schema
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name
    UNION
    SELECT next.* FROM used CROSS JOIN LATERAL (
        SELECT d.classid, d.objid FROM pg_depend d
        WHERE (d.refclassid, d.refobjid) = (used.class, used.oid) AND d.deptype IN ('a', 'i')
          AND used.class IN ('pg_class'::regclass, 'pg_type'::regclass)
          AND CASE d.classid
              WHEN 'pg_class'::regclass THEN (
                  SELECT relkind <> 'S' FROM pg_class WHERE oid = d.objid)
              WHEN 'pg_trigger'::regclass THEN $3 AND EXISTS (
                  SELECT FROM pg_trigger WHERE oid = d.objid AND tgenabled IN ('R', 'A')
                      AND NOT starts_with(tgname, 'walbraid_track_'))
              ELSE d.classid IN ('pg_attrdef'::regclass, 'pg_constraint'::regclass) END
        UNION ALL
        SELECT d.refclassid, d.refobjid FROM pg_depend d
        WHERE (d.classid, d.objid) = (used.class, used.oid) AND d.refobjid >= 16384
          AND d.refclassid IN ('pg_proc'::regclass, 'pg_type'::regclass, 'pg_operator'::regclass)
    ) next
), owned (owner, class, oid) AS (
    SELECT c.relowner, class, oid FROM used JOIN pg_class c USING (oid)
    WHERE class = 'pg_class'::regclass AND c.relkind IN ('r', 'p', 'f')
    UNION ALL
    SELECT p.proowner, class, oid FROM used JOIN pg_proc p USING (oid)
    WHERE class = 'pg_proc'::regclass
    UNION ALL
    SELECT t.typowner, class, oid FROM used JOIN pg_type t USING (oid)
    WHERE class = 'pg_type'::regclass AND t.typtype IN ('d', 'c')
    UNION ALL
    SELECT DISTINCT unnest(ARRAY[n.nspowner, c.relowner]), n.tableoid, n.oid
    FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = 'lanes'
    WHERE $3 AND n.nspname = 'walbraid'
)
SELECT quote_ident(pg_get_userbyid(owner)), quote_ident(current_user),
       array_agg(pg_describe_object(class, oid, 0) ORDER BY class <> 'pg_class'::regclass, oid)
FROM owned
WHERE NOT pg_has_role(owner, current_user, 'MEMBER') AND pg_get_userbyid(owner) <> ALL ($4::text[])
GROUP BY owner ORDER BY 1";

/// The statements that return the functions of a schema older than version 5 to its owner.
const FOREIGN_FUNCTIONS: &str = "
SELECT format('ALTER %s OWNER TO %s', o.name, l.relowner::regrole)
FROM pg_class l JOIN pg_namespace n ON n.oid = l.relnamespace, LATERAL (
    SELECT 'ROUTINE ' || oid::regprocedure, proowner FROM pg_proc WHERE pronamespace = n.oid
    UNION ALL
    SELECT 'TYPE ' || oid::regclass, relowner FROM pg_class
    WHERE relnamespace = n.oid AND relkind = 'c') o (name, owner)
WHERE n.nspname = 'walbraid' AND l.relname = 'lanes'
  AND o.owner <> l.relowner AND pg_has_role(o.owner, l.relowner, 'MEMBER')
ORDER BY 1";

/// A role that could run code as walbraid's role.
struct UntrustedOwner {
    owner: String,
    /// walbraid's role.
    role: String,
    objects: Vec<String>,
}

impl UntrustedOwner {
    fn finding(&self, subject: &str, hint: &str) -> Finding {
        let mut objects = self.objects[..self.objects.len().min(EXAMPLES_MAX)].join(", ");
        if self.objects.len() > EXAMPLES_MAX {
            objects += &format!(" and {} more", self.objects.len() - EXAMPLES_MAX);
        }
        let (owner, role) = (&self.owner, &self.role);
        let message = format!("role {owner} can gain the privileges of role {role}");
        Finding::warning(subject, message, hint).detail(format!(
            "It owns {objects}. An owner can attach code that runs as the object's user."
        ))
    }
}

async fn find_owners(
    client: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
    is_subscriber: bool,
) -> Result<Vec<UntrustedOwner>, Error> {
    let (schemas, names): (Vec<&String>, Vec<&String>) = tables
        .iter()
        .filter(|one| !replication.excludes(&one.table.schema, &one.table.name))
        .map(|one| (one.schema_on(is_subscriber), &one.table.name))
        .unzip();
    // The planner overestimates the recursion, and would compile it.
    client.batch_execute("SET jit = off").await?;
    let mut trusted = Vec::new();
    if is_subscriber {
        trusted = list_trusted(client, &replication.trusted_roles).await?;
    }
    let rows = client
        .query(OWNERS, &[&schemas, &names, &is_subscriber, &trusted])
        .await?;
    let mut owners = Vec::with_capacity(rows.len());
    for row in rows {
        owners.push(UntrustedOwner {
            owner: row.try_get(0)?,
            role: row.try_get(1)?,
            objects: row.try_get(2)?,
        });
    }
    Ok(owners)
}

/// Warns of the subscriber's owners that could gain the consuming role's privileges.
pub async fn check_subscriber(
    subscriber: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Result<Vec<Finding>, Failure> {
    let finding = |one: &UntrustedOwner| {
        let (owner, role) = (&one.owner, &one.role);
        let hint = format!(
            "If you trust {owner} as much as {role}, list it in \"ddl.trusted_roles\". Otherwise \
             let one role, which is no superuser, own the replicated tables, their types and \
             functions, and schema \"walbraid\", and use that role in subscriber.url. Either use \
             {owner} and grant it what `walbraid check` then reports, or run ALTER ... OWNER TO \
             {role} and grant {owner} only SELECT, INSERT, UPDATE and DELETE."
        );
        one.finding("subscriber: owners", &hint)
    };
    let owners = find_owners(subscriber, replication, tables, true).await?;
    Ok(owners.iter().map(finding).collect())
}

/// Warns if the publisher's tables are read by a superuser but belong to ordinary roles.
pub async fn check_publisher(
    publisher: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Result<Vec<Finding>, Failure> {
    let is_superuser = "SELECT current_setting('is_superuser')::boolean";
    if !publisher.query_one(is_superuser, &[]).await?.try_get(0)? {
        return Ok(Vec::new());
    }
    let hint = "Table copies and `walbraid verify` query the published tables. In publisher.url, \
                use a role that has only LOGIN, REPLICATION and SELECT on those tables.";
    let owners = find_owners(publisher, replication, tables, false).await?;
    let finding = |one: &UntrustedOwner| one.finding("publisher: owners", hint);
    Ok(owners.iter().map(finding).collect())
}

/// Reports a `walbraid` schema of an older version. That is an error if this role cannot upgrade
/// it, because its consumer would not start.
pub async fn check_schema(subscriber: &Client) -> Result<Option<Finding>, Failure> {
    let Some(version @ ..VERSION) = schema::version(subscriber).await? else {
        return Ok(None);
    };
    let subject = "subscriber: schema version";
    let message = format!("schema \"walbraid\" has version {version}, not {VERSION}");
    let mut finding = if schema::find_other_owner(subscriber).await?.is_none() {
        Finding::warning(subject, message, UPGRADE_HINT)
            .detail("The subscriber is checked only after the upgrade.")
    } else {
        let message = format!("the consumer cannot start: {message}");
        Finding::error(
            subject,
            Stop::new(StopKind::NotSetUp, message).hint(UPGRADE_HINT),
        )
    };
    for row in subscriber.query(FOREIGN_FUNCTIONS, &[]).await? {
        finding = finding.sql(row.try_get::<_, String>(0)?);
    }
    if !finding.statements.is_empty() {
        finding = finding.detail(
            "Its functions belong to another role. Run the SQL as a superuser before the upgrade.",
        );
    }
    Ok(Some(finding))
}

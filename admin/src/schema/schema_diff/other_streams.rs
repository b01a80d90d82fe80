//! Sets aside what `init` has added to either server for a stream that reads it.
//!
//! Read privileges and whole rows serve one stream on one server. They are no part of the
//! application's schema, so they are neither compared nor created. Nor is the identity that
//! walbraid has given a table without a key compared: `setup` alters no table of the subscriber.

use std::collections::BTreeSet;

use walbraid_catalog::{CatalogSchema, ObjectKind};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use super::SchemaComparer;
use crate::servers::publisher::script_records::RECORD_PATTERN;

const IDENTITY_FACT: &str = "replica identity";

/// Those of the quoted roles that only read. Any other also serves an application.
const READING_ROLES: &str = "
SELECT unnest($1::text[]) AS quoted_name
EXCEPT SELECT quote_ident(pg_get_userbyid(id)) FROM (
    SELECT relowner FROM pg_class
    UNION SELECT grantee FROM pg_class,
        aclexplode(CASE WHEN cardinality(relacl) > 0 THEN relacl END)
    WHERE privilege_type NOT IN ('SELECT', 'USAGE')) writer (id)";

/// The tables without a key whose replica identity walbraid has set, by its record.
const KEYLESS_TABLES: &str = "
SELECT nspname::text AS schema_name, relname::text AS table_name
FROM pg_description d JOIN pg_class c ON c.reltype = d.objoid
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE d.classoid = 'pg_type'::regclass AND c.relreplident IN ('f', 'i') AND d.description
    ~ '(?n)^walbraid set REPLICA IDENTITY (FULL|USING INDEX) instead of (DEFAULT|NOTHING)$'";

/// The quoted roles with which other streams read either server.
#[derive(Hash)]
pub(super) struct OtherStreamRoles(BTreeSet<String>);

impl OtherStreamRoles {
    pub(super) async fn read(servers: &SchemaComparer) -> Result<Self, Stop> {
        // Any role with CREATEROLE can write a record, but one that replicates reads every row.
        let select = format!(
            "SELECT quote_ident(rolname) AS quoted_name FROM pg_roles r
             WHERE (rolreplication OR pg_has_role(r.oid,
                     (SELECT oid FROM pg_roles WHERE rolname = 'rds_replication'), 'MEMBER'))
                 AND strpos(substring(shobj_description(r.oid, 'pg_authid'), {RECORD_PATTERN}),
                     left(to_json(current_database()::text || ' publisher ')::text, -1)) > 0"
        );
        let mut names: Vec<String> = Vec::new();
        for server in [&servers.publisher, &servers.subscriber] {
            for row in server.fetch_all(&select, &[]).await? {
                names.push(row.get("quoted_name"));
            }
        }
        names.retain(|name| *name != servers.scope.reader);
        if names.is_empty() {
            return Ok(Self(BTreeSet::new()));
        }
        let rows = servers
            .publisher
            .fetch_all(READING_ROLES, &[&names])
            .await?;
        Ok(Self(
            rows.iter().map(|row| row.get("quoted_name")).collect(),
        ))
    }

    /// Removes their read privileges from a description.
    pub(super) fn omit_grants(&self, schema: &mut CatalogSchema) {
        for object in schema.objects.values_mut() {
            object.grants.retain(|grant| {
                !self.0.contains(&grant.grantee)
                    || grant.is_grantable
                    || !matches!(grant.privilege.as_str(), "SELECT" | "USAGE")
            });
        }
    }
}

/// The subscriber's names of the tables in [`KEYLESS_TABLES`] on either server.
pub(super) async fn list_keyless_tables(
    servers: &SchemaComparer,
) -> Result<BTreeSet<TableName>, Stop> {
    let mut tables = BTreeSet::new();
    for row in servers.publisher.fetch_all(KEYLESS_TABLES, &[]).await? {
        let schema = servers.schema_map.to_subscriber(row.get("schema_name"));
        let name: &str = row.get("table_name");
        tables.extend(schema.map(|schema| TableName::new(schema, name)));
    }
    for row in servers.subscriber.fetch_all(KEYLESS_TABLES, &[]).await? {
        let [schema, name]: [&str; 2] = [row.get("schema_name"), row.get("table_name")];
        tables.insert(TableName::new(schema, name));
    }
    Ok(tables)
}

/// Gives the target the source's replica identity for each table that has whole rows on either
/// server, or is in `keyless`. The other server may have FULL without a record, from a dump or an
/// earlier release.
pub(super) fn ignore_added_identities(
    keyless: &BTreeSet<TableName>,
    source: &CatalogSchema,
    target: &mut CatalogSchema,
) {
    let tables = (source.of_kind(ObjectKind::Table)).chain(target.of_kind(ObjectKind::Table));
    let tables = tables.filter(|one| {
        !one.note("whole rows").is_empty()
            || one.table_name().is_some_and(|name| keyless.contains(&name))
    });
    let tables = BTreeSet::from_iter(tables.map(|one| one.id.clone()));
    for object in target.objects.values_mut() {
        if tables.contains(object.parent.as_ref().unwrap_or(&object.id))
            && let Some(published) = source.get(&object.id)
        {
            object.facts.remove(IDENTITY_FACT);
            if let Some(identity) = published.fact(IDENTITY_FACT) {
                (object.facts).insert(IDENTITY_FACT.to_owned(), identity.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_catalog::{CatalogObject, ObjectId, PrivilegeGrant, compare};

    use super::*;

    fn describe_table(change: impl FnOnce(&mut CatalogObject)) -> CatalogSchema {
        let mut table = CatalogObject::new(ObjectId::new(ObjectKind::Table, "public.t"), "public");
        change(&mut table);
        let mut schema = CatalogSchema::default();
        schema.objects.insert(table.id.clone(), table);
        schema
    }

    #[test]
    fn only_the_read_privileges_of_another_stream_are_left_out() {
        let roles = OtherStreamRoles(BTreeSet::from(["exporter".to_owned()]));
        for (role, privilege, is_grantable, is_omitted) in [
            ("exporter", "SELECT", false, true),
            ("exporter", "SELECT", true, false),
            ("exporter", "UPDATE", false, false),
            ("analyst", "SELECT", false, false),
        ] {
            let mut schema = describe_table(|table| {
                (table.grants).insert(PrivilegeGrant::new(role, privilege, is_grantable));
            });
            roles.omit_grants(&mut schema);
            let is_bare = schema == describe_table(|_| {});
            assert_eq!(is_bare, is_omitted, "{role} {privilege} {is_grantable}");
        }
    }

    #[test]
    fn the_identity_of_a_table_with_whole_rows_is_no_difference() {
        let plain = describe_table(|_| {});
        let full = describe_table(|table| {
            (table.facts).insert(IDENTITY_FACT.to_owned(), "FULL".to_owned());
        });
        let whole = describe_table(|table| {
            (table.notes).insert("whole rows".to_owned(), "true".to_owned());
        });
        for (source, target, count) in [(&whole, &full, 0), (&full, &whole, 0), (&full, &plain, 1)]
        {
            let mut target = target.clone();
            ignore_added_identities(&BTreeSet::new(), source, &mut target);
            assert_eq!(compare(source, &target).len(), count);
        }
    }
}

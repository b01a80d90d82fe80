//! The SQL that gives the configured roles their privileges. Names never appear in comments.

use walbraid_schemas::quote::{identifier, literal};
use walbraid_wire::ConnectOptions;

const FUTURE: &str = "-- For tables created later. If another role creates them, add FOR ROLE.\n";

/// The role that holds the privileges on the replication origin functions in a migration.
const ORIGINS_ROLE: &str = "walbraid_origins";

/// The statements for the publisher.
pub(super) fn publisher(
    server: &ConnectOptions,
    schemas: &[String],
    new_publication: Option<&str>,
) -> String {
    let (role, schemas) = (identifier(server.user()), list(schemas));
    let publication = publication(new_publication, &schemas);
    format!(
        "-- On the publisher, as a superuser. Create the role first: CREATE USER ... PASSWORD ...\n\
         ALTER ROLE {role} REPLICATION;\n\
         GRANT USAGE ON SCHEMA {schemas} TO {role};\n\
         GRANT SELECT ON ALL TABLES IN SCHEMA {schemas} TO {role};\n\
         GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schemas} TO {role};\n\
         {FUTURE}\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} GRANT SELECT ON TABLES TO {role};\n\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} GRANT SELECT ON SEQUENCES TO {role};\n\
         {publication}"
    )
}

/// The statements for the subscriber.
pub(super) fn subscriber(server: &ConnectOptions, schemas: &[String]) -> String {
    let create = |name: &String| format!("CREATE SCHEMA IF NOT EXISTS {};\n", identifier(name));
    let create: String = schemas.iter().map(create).collect();
    let (role, schemas) = (identifier(server.user()), list(schemas));
    let database = identifier(server.database());
    let functions = origin_functions();
    format!(
        "-- On the subscriber, as a superuser. Create the role first; on PostgreSQL 14 it must\n\
         -- be a superuser itself.\n\
         GRANT SET ON PARAMETER session_replication_role TO {role};\n\
         GRANT EXECUTE ON FUNCTION\n{functions}\nTO {role};\n\
         GRANT CREATE ON DATABASE {database} TO {role};\n\
         {create}\
         GRANT USAGE, CREATE ON SCHEMA {schemas} TO {role};\n\
         GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON ALL TABLES IN SCHEMA {schemas} \
         TO {role};\n\
         GRANT SELECT, USAGE, UPDATE ON ALL SEQUENCES IN SCHEMA {schemas} TO {role};\n\
         {FUTURE}\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} \
         GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON TABLES TO {role};\n\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} \
         GRANT SELECT, USAGE, UPDATE ON SEQUENCES TO {role};\n"
    )
}

/// The publisher's statements for a migration. Membership covers future tables, and changes no
/// object's privileges.
pub(super) fn migration_publisher(
    server: &ConnectOptions,
    schemas: &[String],
    new_publication: Option<&str>,
) -> String {
    let role = identifier(server.user());
    format!(
        "-- On the publisher, as a superuser. Create the role first: CREATE USER ... PASSWORD ...\n\
         -- If tables have row-level security, also give it BYPASSRLS, on both servers.\n\
         ALTER ROLE {role} REPLICATION;\n\
         GRANT pg_read_all_data TO {role};\n\
         -- No role joins {ORIGINS_ROLE} here. It keeps the dumps of both servers equal.\n{}{}",
        origins_role(""),
        publication(new_publication, &list(schemas))
    )
}

/// The subscriber's statements for a migration. The first owner gets the new schemas.
pub(super) fn migration_subscriber(
    server: &ConnectOptions,
    schemas: &[String],
    owners: &[String],
) -> String {
    let (role, database) = (identifier(server.user()), identifier(server.database()));
    let mut sql = format!(
        "-- On the subscriber, as a superuser. Create the roles first; on PostgreSQL 14,\n\
         -- walbraid's role must be a superuser itself.\n\
         GRANT SET ON PARAMETER session_replication_role TO {role};\n\
         GRANT CREATE ON DATABASE {database} TO {role}, {};\n",
        list(owners)
    );
    sql += &origins_role(&format!("GRANT {ORIGINS_ROLE} TO {role};\n"));
    for owner in owners.iter().filter(|owner| *owner != server.user()) {
        sql += &format!("GRANT {} TO {role};\n", identifier(owner));
    }
    for schema in schemas {
        let (quoted, name) = (identifier(schema), literal(schema));
        if let Some(owner) = owners.first().map(|owner| identifier(owner)) {
            sql += &format!("CREATE SCHEMA IF NOT EXISTS {quoted} AUTHORIZATION {owner};\n");
        }
        for owner in owners {
            let (grantee, owner) = (identifier(owner), literal(owner));
            sql += &do_block(&format!(
                "IF NOT pg_catalog.has_schema_privilege({owner}, {name}, 'CREATE') THEN\n    \
                 GRANT USAGE, CREATE ON SCHEMA {quoted} TO {grantee};\nEND IF;"
            ));
        }
    }
    sql
}

/// Functions are named without their arguments, which differ between PostgreSQL versions.
fn origin_functions() -> String {
    let names = [
        "create",
        "drop",
        "oid",
        "progress",
        "session_setup",
        "session_reset",
        "xact_setup",
        "xact_reset",
    ];
    names
        .map(|name| format!("    pg_catalog.pg_replication_origin_{name}"))
        .join(",\n")
}

/// Creates [`ORIGINS_ROLE`] and then runs `membership`. `pg_dump` lists privileges on functions but
/// not memberships. Origins are optional, so a server that allows no such grant only warns.
fn origins_role(membership: &str) -> String {
    do_block(&format!(
        "IF pg_catalog.to_regrole('{ORIGINS_ROLE}') IS NULL THEN\n    \
         CREATE ROLE {ORIGINS_ROLE};\nEND IF;\n\
         GRANT EXECUTE ON FUNCTION\n{}\nTO {ORIGINS_ROLE};\n{membership}\
         EXCEPTION WHEN insufficient_privilege THEN\n    \
         RAISE WARNING 'replication origins are not granted: %', SQLERRM;",
        origin_functions()
    ))
}

/// A DO statement whose dollar quotes do not occur in `body`.
fn do_block(body: &str) -> String {
    let mut tag = String::new();
    while body.contains(&format!("${tag}$")) {
        tag.push('x');
    }
    format!("DO ${tag}$ BEGIN\n{body}\nEND ${tag}$;\n")
}

fn publication(name: Option<&str>, schemas: &str) -> String {
    let create = |name| {
        format!(
            "-- UPDATE and DELETE fail on a published table without a primary key, unless it has\n\
             -- REPLICA IDENTITY FULL. On PostgreSQL 14, list the tables with FOR TABLE.\n\
             CREATE PUBLICATION {} FOR TABLES IN SCHEMA {schemas};\n",
            identifier(name)
        )
    };
    name.map(create).unwrap_or_default()
}

fn list(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| identifier(name)).collect();
    quoted.join(", ")
}

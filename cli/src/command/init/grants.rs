//! The SQL that gives the configured roles their privileges. Names never appear in comments.

use walbraid_schemas::quote::identifier;
use walbraid_wire::ConnectOptions;

const FUTURE: &str = "-- For tables created later. If another role creates them, add FOR ROLE.\n";

/// The statements for the publisher.
pub(super) fn publisher(
    server: &ConnectOptions,
    schemas: &[String],
    new_publication: Option<&str>,
) -> String {
    let (role, schemas) = (identifier(server.user()), list(schemas));
    let publication = new_publication.map(|name| {
        format!(
            "-- UPDATE and DELETE fail on a published table without a primary key, unless it has\n\
             -- REPLICA IDENTITY FULL. On PostgreSQL 14, list the tables with FOR TABLE.\n\
             CREATE PUBLICATION {} FOR TABLES IN SCHEMA {schemas};\n",
            identifier(name)
        )
    });
    format!(
        "-- On the publisher, as a superuser. Create the role first: CREATE USER ... PASSWORD ...\n\
         ALTER ROLE {role} REPLICATION;\n\
         GRANT USAGE ON SCHEMA {schemas} TO {role};\n\
         GRANT SELECT ON ALL TABLES IN SCHEMA {schemas} TO {role};\n\
         GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schemas} TO {role};\n\
         {FUTURE}\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} GRANT SELECT ON TABLES TO {role};\n\
         ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas} GRANT SELECT ON SEQUENCES TO {role};\n{}",
        publication.unwrap_or_default()
    )
}

/// The statements for the subscriber. Functions are named without their arguments, which differ
/// between PostgreSQL versions.
pub(super) fn subscriber(server: &ConnectOptions, schemas: &[String]) -> String {
    let create = |name: &String| format!("CREATE SCHEMA IF NOT EXISTS {};\n", identifier(name));
    let create: String = schemas.iter().map(create).collect();
    let (role, schemas) = (identifier(server.user()), list(schemas));
    let database = identifier(server.database());
    let functions = [
        "create",
        "drop",
        "oid",
        "progress",
        "session_setup",
        "session_reset",
        "xact_setup",
        "xact_reset",
    ]
    .map(|name| format!("    pg_catalog.pg_replication_origin_{name}"))
    .join(",\n");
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

fn list(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| identifier(name)).collect();
    quoted.join(", ")
}

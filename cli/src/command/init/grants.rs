//! The SQL that gives the configured roles their privileges.
//!
//! It can be run again, and contains no password. Names never appear in comments.

use walbraid_schemas::quote::{identifier, literal};
use walbraid_wire::ConnectOptions;

use super::request::SqlRequest;
use crate::args::install::SqlServer;
use crate::config::Config;

const FUTURE: &str = "-- For tables created later. If another role creates them, add FOR ROLE.\n";

const FROM_15: &str = "pg_catalog.current_setting('server_version_num')::int >= 150000";

const GRANT_DIFFERS: &str = "cutover reports this as a difference, unless the publisher has the \
    same grant. If the role owns the database or schema there, make it the owner here too, and \
    revoke the grant.";

/// The role that holds the privileges on the replication origin functions in a migration.
const ORIGINS_ROLE: &str = "walbraid_origins";

/// A script for psql. It stops at the first error, and changes nothing in another database.
pub(super) fn script(server: SqlServer, config: &Config, request: &SqlRequest) -> String {
    let (name, database) = (
        server.name(),
        literal(connection(server, config).database()),
    );
    let guard = do_block(&format!(
        "IF pg_catalog.current_database() <> {database}::name THEN\n    \
         RAISE EXCEPTION 'this script is for database \"%\"', {database} USING HINT =\n        \
         'Connect to it, or correct {name}.url and run: walbraid init --print-sql {name}';\n\
         END IF;"
    ));
    let statements = statements(server, config, request);
    format!("\\set ON_ERROR_STOP on\n\\encoding UTF8\n{guard}\n{statements}")
}

/// One server's statements, in plain SQL.
pub(super) fn statements(server: SqlServer, config: &Config, request: &SqlRequest) -> String {
    let connect = connection(server, config);
    let (schemas, owners) = (&request.schemas, &request.owners);
    let new_publication = request.publication.as_deref();
    let grants = match (server, owners.is_empty()) {
        (SqlServer::Publisher, true) => publisher(connect, schemas, new_publication),
        (SqlServer::Publisher, false) => migration_publisher(connect, schemas, new_publication),
        (SqlServer::Subscriber, true) => subscriber(connect, schemas),
        (SqlServer::Subscriber, false) => migration_subscriber(connect, schemas, owners),
    };
    let role = login_role(connect.user());
    format!(
        "-- On the {}, as a superuser.\n{role}{grants}",
        server.name()
    )
}

fn connection(server: SqlServer, config: &Config) -> &ConnectOptions {
    match server {
        SqlServer::Publisher => &config.producer.publisher.connect,
        SqlServer::Subscriber => &config.consumer.subscriber.connect,
    }
}

fn login_role(name: &str) -> String {
    let (role, name) = (identifier(name), literal(name));
    do_block(&format!(
        "IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = {name}) THEN\n    \
         CREATE ROLE {role} LOGIN;\n    \
         RAISE WARNING 'created role \"%\" without a password', {name}\n        \
         USING HINT = E'In psql, set one with \\\\password ROLE.';\nEND IF;"
    ))
}

fn require_role(name: &str) -> String {
    let name = literal(name);
    do_block(&format!(
        "IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = {name}) THEN\n    \
         RAISE EXCEPTION 'owner \"%\" does not exist', {name}\n        \
         USING HINT = 'Create the role as it is on the publisher, and run this again.';\nEND IF;"
    ))
}

/// PostgreSQL 14 cannot grant a parameter, and cannot parse the statement that does.
fn replica_mode(name: &str) -> String {
    let grant = format!(
        "GRANT SET ON PARAMETER session_replication_role TO {}",
        identifier(name)
    );
    let (grant, name) = (literal(&grant), literal(name));
    do_block(&format!(
        "IF {FROM_15} THEN\n    EXECUTE {grant};\n\
         ELSIF NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = {name}) THEN\n    \
         RAISE WARNING 'on PostgreSQL 14, role \"%\" must be a superuser', {name};\nEND IF;"
    ))
}

/// The statements for the publisher.
fn publisher(server: &ConnectOptions, schemas: &[String], new_publication: Option<&str>) -> String {
    let publication = publication(new_publication, schemas);
    let (role, schemas) = (identifier(server.user()), list(schemas));
    format!(
        "ALTER ROLE {role} REPLICATION;\n\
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
fn subscriber(server: &ConnectOptions, schemas: &[String]) -> String {
    let create = |name: &String| format!("CREATE SCHEMA IF NOT EXISTS {};\n", identifier(name));
    let create: String = schemas.iter().map(create).collect();
    let (role, schemas) = (identifier(server.user()), list(schemas));
    let database = identifier(server.database());
    let (replica_mode, functions) = (replica_mode(server.user()), origin_functions());
    format!(
        "{replica_mode}\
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
fn migration_publisher(
    server: &ConnectOptions,
    schemas: &[String],
    new_publication: Option<&str>,
) -> String {
    let role = identifier(server.user());
    format!(
        "-- If tables have row-level security, also give it BYPASSRLS, on both servers.\n\
         ALTER ROLE {role} REPLICATION;\n\
         GRANT pg_read_all_data TO {role};\n\
         -- No role joins {ORIGINS_ROLE} here. It keeps the dumps of both servers equal.\n{}{}",
        origins_role(""),
        publication(new_publication, schemas)
    )
}

/// The subscriber's statements for a migration. The first owner gets the new schemas.
fn migration_subscriber(server: &ConnectOptions, schemas: &[String], owners: &[String]) -> String {
    let (role, database) = (identifier(server.user()), identifier(server.database()));
    let mut sql = format!(
        "{}{}GRANT CREATE ON DATABASE {database} TO {role}, {};\n",
        String::from_iter(owners.iter().map(|owner| require_role(owner))),
        replica_mode(server.user()),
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
                 GRANT USAGE, CREATE ON SCHEMA {quoted} TO {grantee};\n    \
                 RAISE WARNING 'granted CREATE on schema \"%\" to role \"%\"', {name}, {owner}\n\
                 USING HINT = {};\nEND IF;",
                literal(GRANT_DIFFERS)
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

/// PostgreSQL 14 cannot publish a schema, so there the publication lists the present tables.
fn publication(name: Option<&str>, schemas: &[String]) -> String {
    let Some(name) = name else {
        return "-- The configured publication must exist. This script does not create it.\n"
            .into();
    };
    let create = format!("CREATE PUBLICATION {}", identifier(name));
    let of_schemas = literal(&format!("{create} FOR TABLES IN SCHEMA {}", list(schemas)));
    let (create, name) = (literal(&create), literal(name));
    let schemas = Vec::from_iter(schemas.iter().map(|schema| literal(schema))).join(", ");
    let statement = do_block(&format!(
        "IF EXISTS (SELECT FROM pg_catalog.pg_publication WHERE pubname = {name}) THEN
    RAISE NOTICE 'publication \"%\" already exists, and is left unchanged', {name};
ELSIF {FROM_15} THEN
    EXECUTE {of_schemas};
ELSE
    EXECUTE {create} || coalesce((
        WITH listed AS (
            SELECT c.oid::regclass
            FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND nspname IN ({schemas}))
        SELECT ' FOR TABLE ' || pg_catalog.string_agg('ONLY '::text || oid::text, ', ') FROM listed
        WHERE NOT EXISTS (
            SELECT FROM pg_catalog.pg_partition_ancestors(oid)
            WHERE relid <> oid AND relid IN (TABLE listed))
    ), '');
    RAISE WARNING 'on PostgreSQL 14, add tables created later with ALTER PUBLICATION';
END IF;"
    ));
    format!(
        "-- From here on, UPDATE and DELETE fail on a published table without a primary key,\n\
         -- unless it has REPLICA IDENTITY FULL. \"walbraid check\" lists such tables.\n{statement}"
    )
}

fn list(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| identifier(name)).collect();
    quoted.join(", ")
}

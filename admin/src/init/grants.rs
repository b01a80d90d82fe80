//! The SQL that gives the configured roles their privileges.
//!
//! It can be run again, and contains no password. Names never appear in comments. Each statement is
//! built together with its scope, from which [`super::undo`] knows what the script may have added.

use walbraid_schemas::quote::{identifier, literal};

use super::publication;
use super::request::SqlRequest;
use super::script::{FROM_15, connection, list};
use super::undo::ScriptScopes;
use crate::config::Config;
use crate::options::SqlServer;
use crate::servers::script::do_block;

const FUTURE: &str = "-- For tables created later. If another role creates them, add FOR ROLE.\n";

const GRANT_DIFFERS: &str = "cutover reports this as a difference, unless the publisher has the \
    same grant. If the role owns the database or schema there, make it the owner here too, and \
    revoke the grant.";

/// The role that holds the privileges on the replication origin functions in a migration.
const ORIGINS_ROLE: &str = "walbraid_origins";

/// One server's statements, in plain SQL.
pub fn statements(server: SqlServer, config: &Config, request: &SqlRequest) -> String {
    let script = GrantScript::build(server, config, request);
    format!(
        "-- On the {}, as a superuser.\n{}{}",
        server.name(),
        script.scopes.create_role_and_record(),
        script.sql
    )
}

/// The statements that remove what [`statements`] added.
pub fn undo_statements(server: SqlServer, config: &Config, request: &SqlRequest) -> String {
    let script = GrantScript::build(server, config, request);
    script.scopes.undo(server, config)
}

/// One server's statements after the creation of the role.
struct GrantScript<'a> {
    role: &'a str,
    database: &'a str,
    schemas: &'a [String],
    sql: String,
    scopes: ScriptScopes,
}

impl<'a> GrantScript<'a> {
    fn build(server: SqlServer, config: &'a Config, request: &'a SqlRequest) -> Self {
        let connect = connection(server, config);
        let mut script = Self {
            role: connect.user(),
            database: connect.database(),
            schemas: &request.schemas,
            sql: String::new(),
            scopes: ScriptScopes::new(connect.user(), server, &config.stream),
        };
        match (server, request.owners.is_empty()) {
            (SqlServer::Publisher, true) => script.prepare_publisher(),
            (SqlServer::Publisher, false) => script.prepare_migration_publisher(),
            (SqlServer::Subscriber, true) => script.prepare_subscriber(),
            (SqlServer::Subscriber, false) => script.prepare_migration_subscriber(&request.owners),
        }
        if let SqlServer::Publisher = server {
            // Setup adds this one, with the DDL capture.
            let capture = ["FUNCTION", "EXECUTE", script.role, "walbraid_ddl"];
            script.scopes.add_local(&capture);
            if let Some(name) = &request.publication {
                script.scopes.add_local(&["PUBLICATION", name]);
            }
            script.sql += &publication::statements(config, request);
        }
        script
    }

    fn prepare_publisher(&mut self) {
        self.allow_replication();
        self.grant_on_schemas(&["USAGE"]);
        self.grant_on_relations(&["SELECT"], &["SELECT"]);
    }

    fn prepare_subscriber(&mut self) {
        self.allow_replica_mode();
        let grant = self.grant_origin_functions(self.role);
        self.sql += &grant;
        self.grant_create_on_database(self.role);
        self.create_schemas("");
        self.grant_on_schemas(&["USAGE", "CREATE"]);
        let on_tables = ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"];
        self.grant_on_relations(&on_tables, &["SELECT", "USAGE", "UPDATE"]);
    }

    /// Membership covers future tables, and changes no object's privileges.
    fn prepare_migration_publisher(&mut self) {
        self.sql +=
            "-- If tables have row-level security, also give it BYPASSRLS, on both servers.\n";
        self.allow_replication();
        self.scopes
            .add_shared(&["MEMBER", self.role, "pg_read_all_data"]);
        self.sql += &format!(
            "GRANT pg_read_all_data TO {};\n\
             -- No role joins {ORIGINS_ROLE} here. It keeps the dumps of both servers equal.\n",
            identifier(self.role)
        );
        self.create_origins_role("");
    }

    /// The first owner gets the new schemas.
    fn prepare_migration_subscriber(&mut self, owners: &[String]) {
        self.sql
            .extend(owners.iter().map(|owner| require_role(owner)));
        self.allow_replica_mode();
        self.grant_create_on_database(self.role);
        let membership = self.grant_role(ORIGINS_ROLE);
        self.create_origins_role(&membership);
        let role = self.role;
        for owner in owners.iter().filter(|owner| *owner != role) {
            self.grant_create_on_database(owner);
            let membership = self.grant_role(owner);
            self.sql += &membership;
        }
        if let Some(owner) = owners.first() {
            self.create_schemas(&format!(" AUTHORIZATION {}", identifier(owner)));
        }
        for schema in self.schemas {
            for owner in owners {
                self.allow_creation(owner, schema);
            }
        }
    }

    fn allow_creation(&mut self, owner: &str, schema: &str) {
        for privilege in ["USAGE", "CREATE"] {
            self.scopes.add_local(&["SCHEMA", privilege, owner, schema]);
        }
        let (quoted, name) = (identifier(schema), literal(schema));
        let (grantee, owner) = (identifier(owner), literal(owner));
        self.sql += &do_block(&format!(
            "IF NOT pg_catalog.has_schema_privilege({owner}, {name}, 'CREATE') THEN\n    \
             GRANT USAGE, CREATE ON SCHEMA {quoted} TO {grantee};\n    \
             RAISE WARNING 'granted CREATE on schema \"%\" to role \"%\"', {name}, {owner}\n\
             USING HINT = {};\nEND IF;",
            literal(GRANT_DIFFERS)
        ));
    }

    fn allow_replication(&mut self) {
        self.scopes.add_shared(&["REPLICATION", self.role]);
        self.sql += &format!("ALTER ROLE {} REPLICATION;\n", identifier(self.role));
    }

    /// PostgreSQL 14 cannot grant a parameter, and cannot parse the statement that does.
    fn allow_replica_mode(&mut self) {
        self.scopes.add_shared(&["PARAMETER", self.role]);
        let role = identifier(self.role);
        let grant = format!("GRANT SET ON PARAMETER session_replication_role TO {role}");
        let (grant, name) = (literal(&grant), literal(self.role));
        self.sql += &do_block(&format!(
            "IF {FROM_15} THEN\n    EXECUTE {grant};\n\
             ELSIF NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = {name}) THEN\n    \
             RAISE WARNING 'on PostgreSQL 14, role \"%\" must be a superuser', {name};\nEND IF;"
        ));
    }

    fn create_schemas(&mut self, options: &str) {
        for schema in self.schemas {
            self.scopes.add_local(&["NEW SCHEMA", schema]);
            let schema = identifier(schema);
            self.sql += &format!("CREATE SCHEMA IF NOT EXISTS {schema}{options};\n");
        }
    }

    fn grant_create_on_database(&mut self, grantee: &str) {
        self.scopes.add_local(&["DATABASE", "CREATE", grantee]);
        let (database, grantee) = (identifier(self.database), identifier(grantee));
        self.sql += &format!("GRANT CREATE ON DATABASE {database} TO {grantee};\n");
    }

    /// Adds the scopes of privileges on a kind of object in each schema, and lists the privileges.
    fn list_privileges(&mut self, kind: &str, privileges: &[&str]) -> String {
        for schema in self.schemas {
            for privilege in privileges {
                self.scopes.add_local(&[kind, privilege, self.role, schema]);
            }
        }
        privileges.join(", ")
    }

    fn grant_on_schemas(&mut self, privileges: &[&str]) {
        let privileges = self.list_privileges("SCHEMA", privileges);
        let (role, schemas) = (identifier(self.role), list(self.schemas));
        self.sql += &format!("GRANT {privileges} ON SCHEMA {schemas} TO {role};\n");
    }

    fn grant_on_relations(&mut self, on_tables: &[&str], on_sequences: &[&str]) {
        let on_tables = self.list_privileges("TABLE", on_tables);
        let on_sequences = self.list_privileges("SEQUENCE", on_sequences);
        let (role, schemas) = (identifier(self.role), list(self.schemas));
        let defaults = format!("ALTER DEFAULT PRIVILEGES IN SCHEMA {schemas}");
        self.sql += &format!(
            "GRANT {on_tables} ON ALL TABLES IN SCHEMA {schemas} TO {role};\n\
             GRANT {on_sequences} ON ALL SEQUENCES IN SCHEMA {schemas} TO {role};\n\
             {FUTURE}\
             {defaults} GRANT {on_tables} ON TABLES TO {role};\n\
             {defaults} GRANT {on_sequences} ON SEQUENCES TO {role};\n"
        );
    }

    /// Returns the statement, which the caller places.
    fn grant_role(&mut self, group: &str) -> String {
        self.scopes.add_shared(&["MEMBER", self.role, group]);
        let (group, role) = (identifier(group), identifier(self.role));
        format!("GRANT {group} TO {role};\n")
    }

    /// Returns the statement, which the caller places.
    fn grant_origin_functions(&mut self, grantee: &str) -> String {
        let scope = ["FUNCTION", "EXECUTE", grantee, "pg_catalog"];
        self.scopes.add_local(&scope);
        let (functions, grantee) = (origin_functions(), identifier(grantee));
        format!("GRANT EXECUTE ON FUNCTION\n{functions}\nTO {grantee};\n")
    }

    /// Creates [`ORIGINS_ROLE`] and then runs `membership`. `pg_dump` lists privileges on functions
    /// but not memberships. Origins are optional, so a server that allows no such grant only warns.
    fn create_origins_role(&mut self, membership: &str) {
        self.scopes.add_shared(&["ROLE", ORIGINS_ROLE]);
        let grant = self.grant_origin_functions(ORIGINS_ROLE);
        self.sql += &do_block(&format!(
            "IF pg_catalog.to_regrole('{ORIGINS_ROLE}') IS NULL THEN\n    \
             CREATE ROLE {ORIGINS_ROLE};\nEND IF;\n{grant}{membership}\
             EXCEPTION WHEN insufficient_privilege THEN\n    \
             RAISE WARNING 'replication origins are not granted: %', SQLERRM;"
        ));
    }
}

fn require_role(name: &str) -> String {
    let name = literal(name);
    do_block(&format!(
        "IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = {name}) THEN\n    \
         RAISE EXCEPTION 'owner \"%\" does not exist', {name}\n        \
         USING HINT = 'Create the role as it is on the publisher, and run this again.';\nEND IF;"
    ))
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

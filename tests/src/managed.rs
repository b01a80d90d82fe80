//! Imitations of managed PostgreSQL services, on a real server of version 18.
//!
//! Each gives the server a role `admin`, which is no superuser, and the provider's published rules
//! for it. Where no source gives a rule, the providers get different ones, so that every fallback
//! runs somewhere. `managed/elevate.c` does what needs a library.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;
use tokio::process::Command;

use crate::session::Session;
use crate::workspace::root;

/// The version that the library is for.
pub const MANAGED_VERSION: u32 = 18;

const EVENT_TRIGGERS: &str = "{CREATEEVENTTRIGSTMT";
const PUBLICATIONS: &str = "{CREATEPUBLICATIONSTMT";
/// SET, and ALTER ROLE ... SET, but neither `set_config` nor the startup packet.
const REPLICA_MODE: &str = ":name session_replication_role";

/// Elevated statements leave their objects to the administrator.
const HAND_OVER: &str = "
    UPDATE pg_event_trigger SET evtowner = 'admin'::regrole WHERE evtowner = 10;
    UPDATE pg_publication SET pubowner = 'admin'::regrole WHERE pubowner = 10";

/// Members of `rds_replication` may replicate.
const FOLLOW_MEMBERSHIP: &str = "
    UPDATE pg_authid SET rolreplication = oid IN (
        SELECT member FROM pg_auth_members WHERE roleid = 'rds_replication'::regrole)
    WHERE oid >= 16384";

const ORIGINS: &str = "
    DO $$ DECLARE one regprocedure; BEGIN
        FOR one IN SELECT oid FROM pg_proc WHERE proname LIKE 'pg_replication_origin_%' LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO admin WITH GRANT OPTION', one);
        END LOOP;
    END $$";

/// No role shows the attribute.
const HIDE_REPLICATION: &str = "
    SET allow_system_table_mods = on;
    DO $$ BEGIN
        EXECUTE 'CREATE OR REPLACE VIEW pg_catalog.pg_roles AS ' || replace(
            pg_get_viewdef('pg_roles'), 'pg_authid.rolreplication', 'rolsuper AS rolreplication');
    END $$";

/// A managed service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Provider {
    /// Has a role instead of REPLICATION. It also refuses BYPASSRLS and `pg_read_all_data` here.
    Rds,
    /// Refuses TABLES IN SCHEMA. It allows the grant of a parameter here.
    CloudSql,
    /// Has no replication origins, and allows replica mode only by SET.
    Supabase,
}

impl Provider {
    /// Changes the server at `url`, for its database there. That then belongs to `admin`, whose
    /// password is "secret". Keep the result for as long as the server is used.
    pub async fn imitate(self, url: &str) -> TempDir {
        let directory = TempDir::new().unwrap();
        std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();
        let library = directory.path().join("elevate.so");
        let mut compile = Command::new("cc");
        compile.args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"]);
        compile
            .arg(&library)
            .arg(root().join("tests/src/managed/elevate.c"));
        assert!(compile.status().await.unwrap().success());
        std::fs::set_permissions(&library, Permissions::from_mode(0o755)).unwrap();

        let (grants, statements, afterwards) = self.list_rules();
        let server = Session::open(url).await;
        let database = server.value("SELECT current_database()").await;
        let set = format!("ALTER DATABASE {database} SET");
        server
            .run(&format!(
                "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD 'secret';
                 GRANT pg_monitor, pg_read_all_stats TO admin WITH ADMIN OPTION; {grants};
                 ALTER DATABASE {database} OWNER TO admin;
                 {set} managed.role = 'admin'; {set} managed.statements = '{}';
                 {set} managed.afterwards = $sql${afterwards}$sql$;
                 {set} session_preload_libraries = '{}'",
                statements.join("|"),
                library.display()
            ))
            .await;
        directory
    }

    /// Returns the grants to `admin`, its elevated statements, and the SQL that runs after them.
    fn list_rules(self) -> (String, Vec<&'static str>, String) {
        let reads = "ALTER ROLE admin REPLICATION BYPASSRLS;
                     GRANT pg_read_all_data TO admin WITH ADMIN OPTION";
        match self {
            Self::Rds => (
                format!("CREATE ROLE rds_replication; {ORIGINS}; {HIDE_REPLICATION}"),
                vec![
                    EVENT_TRIGGERS,
                    PUBLICATIONS,
                    REPLICA_MODE,
                    ":priv_name rds_replication",
                ],
                format!("{HAND_OVER}; {FOLLOW_MEMBERSHIP}"),
            ),
            Self::CloudSql => (
                format!(
                    "{reads}; {ORIGINS};
                     GRANT SET ON PARAMETER session_replication_role TO admin WITH GRANT OPTION"
                ),
                vec![EVENT_TRIGGERS, ":for_all_tables true"],
                HAND_OVER.to_owned(),
            ),
            Self::Supabase => (
                reads.to_owned(),
                vec![EVENT_TRIGGERS, PUBLICATIONS, REPLICA_MODE],
                HAND_OVER.to_owned(),
            ),
        }
    }
}

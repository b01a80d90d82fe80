//! The scripts of `init` beside a running application, and among a provider's roles.

use walbraid_tests::bed::Bed;
use walbraid_tests::clients::Client;
use walbraid_tests::session::Session;

use crate::backups::bed_for;
use crate::ddl::commands::{as_role, assert_has};
use crate::teardown::leaving::InitializedStream;

const TABLES: &str = "CREATE TABLE a_log (id int); CREATE TABLE z_log (id int)";
const FULL: &str = "--set=publisher.keyless_tables=full";
const A_IS_FULL: &str = "SELECT relreplident = 'f' FROM pg_class WHERE relname = 'a_log'";

/// Selects the sessions that have given up a lock request, and pause before the next one.
const PAUSING: &str =
    "FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";

pub(crate) async fn await_pause(watcher: &Session) {
    let select = format!("SELECT EXISTS (SELECT {PAUSING})");
    watcher.await_true(&select).await;
}

/// Runs the publisher's script in the middle of an application's transaction, which begins with
/// `first`. It continues with `last` once the script gives way. Returns the script's messages.
async fn run_beside(
    bed: &Bed,
    stream: &InitializedStream<'_>,
    options: &[&str],
    [first, last]: [&str; 2],
) -> String {
    let (application, watcher) = (bed.publisher().await, bed.publisher().await);
    application.run(&format!("BEGIN; {first}")).await;
    let work = async {
        await_pause(&watcher).await;
        application.run(&format!("{last}; COMMIT")).await;
    };
    let (outcome, ()) = tokio::join!(stream.run_script("publisher", options), work);
    outcome.expect(0).stderr
}

#[tokio::test]
async fn the_script_and_its_undo_give_way_to_a_transaction_on_two_tables() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let options = [FULL, "--set=ddl.mode=replicate"];
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &options).await;
    let publisher = bed.publisher().await;
    publisher.run(TABLES).await;
    let transaction = [
        "DELETE FROM z_log",
        "DELETE FROM a_log; CREATE TABLE between_steps (id int)",
    ];
    run_beside(&bed, &stream, &[], transaction).await;
    let deletes = "DELETE FROM a_log; DELETE FROM z_log; DELETE FROM between_steps";
    publisher.run(deletes).await;
    publisher.assert_true(A_IS_FULL).await;

    run_beside(&bed, &stream, &["--undo"], ["DELETE FROM z_log", deletes]).await;
    assert!(!publisher.holds(A_IS_FULL).await);
}

#[tokio::test]
async fn grants_and_their_undo_do_not_collide_with_truncate() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &["--schema=public"]).await;
    let publisher = bed.publisher().await;
    let keyed = TABLES.replace("id int", "id int PRIMARY KEY");
    publisher.run(&keyed).await;
    let grants = format!(
        "SELECT count(*) FROM pg_class WHERE relacl::text ~ '{}='",
        bed.name
    );
    for (options, expected) in [(&[][..], "2"), (&["--undo"], "0")] {
        run_beside(&bed, &stream, options, ["TRUNCATE z_log", "TRUNCATE a_log"]).await;
        assert_eq!(publisher.value(&grants).await, expected);
    }
}

#[tokio::test]
async fn an_interrupted_script_has_published_nothing_and_can_be_repeated_and_undone() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &[FULL]).await;
    let (application, watcher) = (bed.publisher().await, bed.publisher().await);
    application.run(TABLES).await;
    application.run("BEGIN; DELETE FROM z_log").await;
    let interrupt = async {
        let cancel = format!("SELECT count(pg_cancel_backend(pid)) > 0 {PAUSING}");
        watcher.await_true(&cancel).await;
    };
    let (outcome, ()) = tokio::join!(stream.run_script("publisher", &[]), interrupt);
    outcome.expect(3);
    application.run("DELETE FROM z_log; COMMIT").await;
    let publishes = "SELECT EXISTS (SELECT FROM pg_publication)";
    assert!(!watcher.holds(publishes).await);

    stream.run_script("publisher", &[]).await.expect(0);
    assert!(watcher.holds(publishes).await && watcher.holds(A_IS_FULL).await);
    let leave = "ALTER TABLE z_log ADD n serial;
                 CREATE SCHEMA archive; ALTER TABLE z_log SET SCHEMA archive";
    application.run(leave).await;
    stream.run_script("publisher", &["--undo"]).await.expect(0);
    let has_role = format!("SELECT to_regrole('{}') IS NOT NULL", bed.name);
    for leftover in [publishes, A_IS_FULL, &has_role] {
        assert!(!watcher.holds(leftover).await, "{leftover}");
    }
}

#[tokio::test]
async fn the_script_waits_for_a_table_that_is_being_created() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &[FULL]).await;
    run_beside(&bed, &stream, &[], [TABLES, "DELETE FROM a_log"]).await;
    assert!(bed.publisher().await.holds(A_IS_FULL).await);
}

#[tokio::test]
async fn a_script_with_a_new_password_says_that_the_role_keeps_its_own() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &[]).await;
    for is_repeated in [false, true] {
        let outcome = stream.run_script("publisher", &["--goal=export"]).await;
        let said = outcome.expect(0).stderr;
        assert_eq!(said.contains("keeps its password"), is_repeated, "{said}");
    }
    let may_limit = format!(
        "SELECT has_parameter_privilege('{}', 'temp_file_limit', 'SET')",
        bed.name
    );
    assert!(bed.publisher().await.holds(&may_limit).await);
}

#[tokio::test]
async fn the_script_survives_a_simultaneous_grant_of_its_parameter() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &[]).await;
    let (other, watcher) = (bed.publisher().await, bed.publisher().await);
    let pid = other.value("SELECT pg_backend_pid()").await;
    // The scripts of other tests grant the same parameter on this server.
    let grant = "BEGIN; DO $$ BEGIN LOOP BEGIN
        GRANT SET ON PARAMETER temp_file_limit TO pg_signal_backend; EXIT;
        EXCEPTION WHEN unique_violation OR internal_error THEN END; END LOOP; END $$";
    other.run(grant).await;
    let commit = async {
        let is_blocked = format!(
            "SELECT EXISTS (SELECT FROM pg_stat_activity
             WHERE datname = current_database() AND {pid} = ANY (pg_blocking_pids(pid)))"
        );
        watcher.await_true(&is_blocked).await;
        other.run("COMMIT").await;
    };
    let (outcome, ()) = tokio::join!(stream.run_script("publisher", &[]), commit);
    outcome.expect(0);
    let may_limit = format!(
        "SELECT has_parameter_privilege('{}', 'temp_file_limit', 'SET')",
        bed.name
    );
    watcher.assert_true(&may_limit).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_scripts_keep_to_the_rules_of_providers() {
        let programs = Client::find("psql").await;
        let bed = bed_for(&programs).await.bare();
        let (publisher, role) = (bed.publisher().await, &bed.name);
        bed.both(
            "CREATE ROLE rds_iam; CREATE ROLE rds_replication; CREATE ROLE neon_superuser;
             CREATE ROLE app; CREATE ROLE developer; CREATE ROLE staff IN ROLE rds_iam;
             CREATE ROLE analyst IN ROLE staff",
        )
        .await;
        let options = [
            "--goal=replica",
            "--no-ddl",
            "--owner=app",
            "--publication=all",
        ];
        let stream = InitializedStream::new(&bed, &programs, role, &options).await;
        publisher
            .run(&format!(
                "CREATE USER admin CREATEROLE PASSWORD 'secret';
                 ALTER DATABASE {role} OWNER TO admin;
                 GRANT app, developer, rds_replication, pg_read_all_data TO admin WITH ADMIN OPTION;
                 GRANT CREATE ON SCHEMA public TO developer; {TABLES};
                 ALTER TABLE a_log OWNER TO app; ALTER TABLE z_log OWNER TO analyst"
            ))
            .await;
        if programs.major >= 16 {
            publisher
                .run("GRANT app, developer TO admin WITH INHERIT FALSE")
                .await;
        } else {
            publisher.run("REVOKE app, developer FROM admin").await;
        }
        let script = stream.print_script("publisher", &[]).await;
        // The server's parse trees show whom a role is granted to.
        let script =
            format!("SET debug_print_parse = on; SET client_min_messages = log;\n{script}");
        let administrator = as_role(&bed.publisher_url, "admin");
        let said = stream
            .psql_at(&administrator, &script)
            .await
            .expect(0)
            .stderr;
        let trees = Vec::from_iter(said.split_whitespace()).join(" ");
        let grantees = trees.split(":grantee_roles ( {ROLESPEC :roletype ").skip(1);
        let kinds = String::from_iter(grantees.map(|rest| &rest[..1]));
        assert!(
            !kinds.is_empty() && kinds.chars().all(|kind| kind == '0'),
            "{kinds}"
        );
        assert_has(
            &said,
            &[
                "role \"analyst\", which is a member of \"rds_iam\"",
                "without a password",
                "has no temp_file_limit",
            ],
        );
        let joined =
            "SELECT string_agg(rolname, ' ') FROM pg_roles WHERE pg_has_role('admin', oid, 'USAGE')
                      AND rolname IN ('app', 'developer', 'analyst')";
        assert_eq!(publisher.value(joined).await, "app");
        let has_hash =
            format!("SELECT rolpassword IS NOT NULL FROM pg_authid WHERE rolname = '{role}'");
        assert!(!publisher.holds(&has_hash).await);

        let refused = stream.run_script("subscriber", &["--owner=analyst"]).await;
        assert_has(
            &refused.expect(3).stderr,
            &["cannot join owner \"analyst\""],
        );
    }
}

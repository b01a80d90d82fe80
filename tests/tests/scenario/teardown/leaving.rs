//! After `teardown` and the undo of `init`'s scripts, the servers are as they were.

use std::path::PathBuf;

use tempfile::TempDir;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::process::{Outcome, run};

use crate::backups::bed_for;
use crate::ddl::commands::{as_role, assert_has};

/// A configuration that `init` wrote for a bed, whose role has the bed's name.
pub(crate) struct InitializedStream<'a> {
    bed: &'a Bed,
    programs: &'a Client,
    pub(crate) file: PathBuf,
    _directory: TempDir,
}

impl<'a> InitializedStream<'a> {
    pub(crate) async fn new(
        bed: &'a Bed,
        programs: &'a Client,
        name: &str,
        options: &[&str],
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("walbraid.toml");
        let line = format!(
            "init --stream {name} --publisher {} --subscriber {} --kafka {} --registry {}",
            as_role(&bed.publisher_url, &bed.name),
            as_role(&bed.subscriber_url, &bed.name),
            bed.topic.kafka,
            bed.stack.addresses.registry_url
        );
        let arguments = Vec::from_iter(line.split(' ').chain(options.iter().copied()));
        run(&file, &arguments).await.expect(0);
        let drop = format!("DROP PUBLICATION IF EXISTS {PUBLICATION}");
        bed.run_on_publisher(&drop).await;
        Self {
            bed,
            programs,
            file,
            _directory: directory,
        }
    }

    async fn run(&self, arguments: &[&str]) -> Outcome {
        run(&self.file, arguments).await
    }

    async fn psql(&self, server: &str, script: &str) -> Outcome {
        let url = if server == "publisher" {
            &self.bed.publisher_url
        } else {
            &self.bed.subscriber_url
        };
        self.psql_at(url, script).await
    }

    pub(crate) async fn psql_at(&self, url: &str, script: &str) -> Outcome {
        let path = self.file.with_extension("sql");
        std::fs::write(&path, script).unwrap();
        let variables = [("URL", url), ("SCRIPT", path.to_str().unwrap())];
        let psql = r#"psql -q -v ON_ERROR_STOP=1 -f "$SCRIPT" "$URL""#;
        self.programs.shell(psql, &variables).await
    }

    pub(crate) async fn print_script(&self, server: &str, options: &[&str]) -> String {
        let print = [&["init", "--print-sql", server], options].concat();
        self.run(&print).await.expect(0).stdout
    }

    /// Runs the output of `init --print-sql` as a superuser.
    pub(crate) async fn run_script(&self, server: &str, options: &[&str]) -> Outcome {
        self.psql(server, &self.print_script(server, options).await)
            .await
    }
}

/// The dumps of both databases' schemas and of the roles.
async fn dump_servers(bed: &Bed, programs: &Client) -> String {
    let mut dumps = String::new();
    for url in [&bed.publisher_url, &bed.subscriber_url] {
        dumps += &programs.dump(url, "--schema-only --create").await;
        let roles = r#"pg_dumpall --roles-only -d "$URL" | grep -v restrict"#;
        dumps += &programs
            .shell(roles, &[("URL", url)])
            .await
            .expect(0)
            .stdout;
    }
    dumps
}

fn assert_same_lines(before: &str, after: &str) {
    let only = |one: &str, other: &str| {
        let lines = one
            .lines()
            .filter(|line| !other.lines().any(|it| it == *line));
        Vec::from_iter(lines).join("\n")
    };
    let (lost, left) = (only(before, after), only(after, before));
    assert!(before == after, "lost:\n{lost}\nleft:\n{left}");
}

const APPLICATION: &str = r#"
    CREATE SCHEMA "a'b $$"; CREATE TABLE "a'b $$".t (id serial PRIMARY KEY);
    CREATE TABLE items (id serial PRIMARY KEY, name text); CREATE TABLE tags (item int);
    COMMENT ON TYPE tags IS 'of the user';
    CREATE TABLE chosen (item int); ALTER TABLE chosen REPLICA IDENTITY FULL;
    CREATE TABLE silent (id int PRIMARY KEY); ALTER TABLE silent REPLICA IDENTITY NOTHING"#;
const OPTIONS: [&str; 3] = [
    "--schema=public",
    "--schema=a'b $$",
    "--set=publisher.keyless_tables=full",
];

async fn leave_after_replicating_ddl(programs: &Client, options: &[&str]) {
    let bed = bed_for(programs).await;
    let role = &bed.name;
    let owner = format!("CREATE ROLE app; ALTER DATABASE {role} OWNER TO app; SET ROLE app");
    bed.both(&format!("{owner}; {APPLICATION}")).await;
    let options = [&OPTIONS, options, &["--set=ddl.mode=replicate"]].concat();
    let stream = InitializedStream::new(&bed, programs, role, &options).await;
    let before = dump_servers(&bed, programs).await;
    for server in ["publisher", "subscriber", "publisher"] {
        stream.run_script(server, &[]).await.expect(0);
    }
    bed.both(&format!("ALTER ROLE {role} PASSWORD 'secret'"))
        .await;
    stream.run(&["setup"]).await.expect(0);
    for server in ["publisher", "subscriber"] {
        let refused = stream.run_script(server, &["--undo"]).await.expect(3);
        assert_has(&refused.stderr, &["Run walbraid teardown first"]);
    }

    let said = stream.run(&["teardown", "--yes"]).await.expect(0).stdout;
    let remains = [
        "kept DDL capture",
        "kept publication \"walbraid_",
        "kept REPLICA IDENTITY FULL on public.silent, public.tags",
        "init --print-sql publisher --undo",
        "init --print-sql subscriber --undo",
    ];
    assert_has(&said, &remains);
    stream.psql("publisher", &said).await.expect(0);
    for server in ["publisher", "subscriber"] {
        let undone = stream.run_script(server, &["--undo"]).await.expect(0);
        assert_eq!(undone.stderr, "");
    }
    assert_same_lines(&before, &dump_servers(&bed, programs).await);
    let note = "SELECT obj_description('tags'::regtype, 'pg_type')";
    assert_eq!(bed.publisher().await.value(note).await, "of the user");
}

#[tokio::test]
async fn nothing_remains_of_a_replica() {
    leave_after_replicating_ddl(&Client::find("pg_dump").await, &[]).await;
}

#[tokio::test]
async fn the_undo_keeps_what_the_role_had_before_and_what_another_stream_needs() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await;
    let role = &bed.name;
    bed.both(&format!(
        "{APPLICATION}; CREATE ROLE {role} LOGIN; COMMENT ON ROLE {role} IS E'two\\nlines';
         GRANT SELECT ON tags TO {role}; GRANT SELECT (name) ON items TO {role};
         ALTER TABLE chosen OWNER TO {role};
         ALTER DEFAULT PRIVILEGES IN SCHEMA \"a'b $$\" GRANT SELECT ON TABLES TO {role};
         GRANT SELECT ON \"a'b $$\".t TO {role}"
    ))
    .await;
    let first = InitializedStream::new(&bed, &programs, "first", &OPTIONS).await;
    let options = ["--schema=public", "--schema=extra", OPTIONS[2]];
    let second = InitializedStream::new(&bed, &programs, "second", &options).await;
    bed.run_on_publisher("CREATE SCHEMA extra").await;
    let before = dump_servers(&bed, &programs).await;
    let servers = ["publisher", "subscriber"];
    for (stream, server) in [&first, &second]
        .into_iter()
        .flat_map(|one| servers.map(|s| (one, s)))
    {
        stream.run_script(server, &[]).await.expect(0);
    }
    let later = "\"a'b $$\".later";
    bed.both(&format!(
        "ALTER TABLE tags RENAME TO labels; CREATE TABLE {later} (id int PRIMARY KEY)"
    ))
    .await;
    for server in servers {
        first.run_script(server, &["--undo"]).await.expect(0);
    }
    let publisher = bed.publisher().await;
    let still_works = format!(
        "DELETE FROM labels; SELECT has_table_privilege('{role}', 'items', 'SELECT')
         AND rolreplication FROM pg_roles WHERE rolname = '{role}'"
    );
    publisher.assert_true(&still_works).await;
    for server in [servers, servers].concat() {
        second.run_script(server, &["--undo"]).await.expect(0);
    }
    let reads = format!("SELECT has_table_privilege('{role}', $n${later}$n$, 'SELECT')");
    publisher.assert_true(&reads).await;
    bed.both(&format!(
        "ALTER TABLE labels RENAME TO tags; DROP TABLE {later}"
    ))
    .await;
    assert_same_lines(&before, &dump_servers(&bed, &programs).await);
}

#[tokio::test]
async fn the_capture_stays_for_a_stream_without_a_slot_but_not_for_another_tool() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await;
    let publisher = bed.publisher().await;
    let options = ["--set=ddl.mode=replicate"];
    let first = InitializedStream::new(&bed, &programs, "first", &options).await;
    let second = InitializedStream::new(&bed, &programs, "second", &options).await;
    publisher.run("CREATE PUBLICATION of_another_tool").await;
    for stream in [&first, &second] {
        stream.run_script("publisher", &[]).await.expect(0);
    }
    let triggers = "SELECT count(*) FROM pg_event_trigger";
    first.run_script("publisher", &["--undo"]).await.expect(0);
    assert_eq!(publisher.value(triggers).await, "4");
    second.run_script("publisher", &["--undo"]).await.expect(0);
    publisher
        .assert_true("SELECT to_regnamespace('walbraid_ddl') IS NULL")
        .await;
}

#[tokio::test]
async fn a_role_that_cannot_be_dropped_keeps_only_what_its_objects_need() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await;
    let (role, subscriber) = (&bed.name, bed.subscriber().await);
    let owner = format!("{role}_app");
    bed.both(&format!(
        "CREATE ROLE {owner}; CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO {owner}"
    ))
    .await;
    let options = ["--goal=migration", "--owner", &owner];
    let stream = InitializedStream::new(&bed, &programs, role, &options).await;
    let access = format!(
        "SELECT (rolcanlogin, rolreplication OR rolbypassrls, ARRAY(
            SELECT roleid::regrole FROM pg_auth_members WHERE member = r.oid))
         FROM pg_roles r WHERE rolname = '{role}'"
    );
    for (object, definition, groups) in [
        ("FUNCTION f()", "RETURNS int RETURN 1", ""),
        ("VIEW v", "AS TABLE t", owner.as_str()),
    ] {
        stream.run_script("subscriber", &[]).await.expect(0);
        assert!(subscriber.value(&access).await.starts_with("(t,t,"));
        let create = format!("CREATE {object} {definition}; ALTER {object} OWNER TO {role}");
        subscriber.run(&create).await;
        let undone = stream.run_script("subscriber", &["--undo"]).await.expect(0);
        assert_has(&undone.stderr, &["REASSIGN OWNED"]);
        assert_eq!(
            subscriber.value(&access).await,
            format!("(f,f,{{{groups}}})")
        );
    }
    subscriber
        .run("TABLE v; DROP VIEW v; DROP FUNCTION f")
        .await;
    stream.run_script("subscriber", &["--undo"]).await.expect(0);
    assert!(subscriber.rows(&access).await.is_empty());
}

#[tokio::test]
async fn the_undo_does_not_lock_out_an_application_whose_role_walbraid_has_used() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await;
    let (role, subscriber) = (&bed.name, bed.subscriber().await);
    let options = ["--goal=migration", "--owner", role];
    let stream = InitializedStream::new(&bed, &programs, role, &options).await;
    stream.run_script("subscriber", &[]).await.expect(0);
    subscriber
        .run(&format!("CREATE TABLE t (); ALTER TABLE t OWNER TO {role}"))
        .await;
    stream.run_script("subscriber", &["--undo"]).await.expect(0);
    let can_login = format!("SELECT rolcanlogin FROM pg_roles WHERE rolname = '{role}'");
    subscriber.assert_true(&can_login).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn nothing_remains_of_a_migration() {
        leave_after_replicating_ddl(&Client::find("pg_dump").await, &["--owner=app"]).await;
    }

    #[tokio::test]
    async fn nothing_remains_on_14() {
        leave_after_replicating_ddl(&Client::find_version("pg_dump", 14).await, &[]).await;
    }
}

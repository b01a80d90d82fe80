//! The current build undoes the scripts that `init` of 0.3.0 wrote, and finishes a migration
//! that they prepared.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::process::run;
use walbraid_tests::stack::Stack;

use crate::Release;

const MIGRATION: Release = Release("0.3.0/migration");
const SERVERS: [&str; 2] = ["publisher", "subscriber"];

/// Two servers on which the release's scripts have run.
struct PreparedMigration {
    bed: Bed,
    programs: Client,
    folder: PathBuf,
    publisher_before: BTreeSet<String>,
}

impl PreparedMigration {
    async fn start() -> Self {
        let programs = Client::find("pg_dump").await;
        let bed = Bed::on(Stack::own(programs.major, programs.major).await)
            .await
            .bare();
        let folder = bed.write(&bed.config(), "unused").parent().unwrap().into();
        let mut migration = Self {
            bed,
            programs,
            folder,
            publisher_before: BTreeSet::new(),
        };
        let application = migration.read("application.sql");
        let (roles, tables) = application.split_once("-- On the publisher:").unwrap();
        migration.bed.both(roles).await;
        let tables = format!("DROP PUBLICATION {PUBLICATION}; {tables}");
        migration.bed.publisher().await.run(&tables).await;
        migration.publisher_before = migration.dump_publisher().await;
        for server in SERVERS {
            let script = migration.read(&format!("walbraid.{server}.sql"));
            migration.run_script(server, &script).await;
        }
        migration
    }

    /// Reads a file of the release, with the bed's names and addresses.
    fn read(&self, name: &str) -> String {
        let bed = &self.bed;
        let address = |url: &str| url.split(['@', '/']).nth(3).unwrap().to_owned();
        let registry = &bed.stack.addresses.registry_url;
        MIGRATION
            .read(name)
            .replace("released", &bed.name)
            .replace("publisher.example", &address(&bed.publisher_url))
            .replace("subscriber.example", &address(&bed.subscriber_url))
            .replace("kafka.example:9092", &bed.topic.kafka)
            .replace("http://registry.example:8081", registry)
            .replace("/etc/walbraid", self.folder.to_str().unwrap())
    }

    fn install(&self, name: &str) -> PathBuf {
        let path = self.folder.join(name);
        std::fs::write(&path, self.read(name)).unwrap();
        path
    }

    async fn run_script(&self, server: &str, script: &str) {
        let url = if server == "publisher" {
            &self.bed.publisher_url
        } else {
            &self.bed.subscriber_url
        };
        let path = self.folder.join("script.sql");
        std::fs::write(&path, script).unwrap();
        let variables = [("URL", &**url), ("SCRIPT", path.to_str().unwrap())];
        let psql = r#"psql -v ON_ERROR_STOP=1 -f "$SCRIPT" "$URL""#;
        self.programs.shell(psql, &variables).await.expect(0);
    }

    /// The output of the current `init --print-sql`.
    async fn print_script(file: &Path, server: &str, options: &[&str]) -> String {
        let print = [&["init", "--print-sql", server], options].concat();
        run(file, &print).await.expect(0).stdout
    }

    /// The lines in the dumps of the database's schema and of the server's roles.
    async fn dump_publisher(&self) -> BTreeSet<String> {
        let (programs, url) = (&self.programs, &*self.bed.publisher_url);
        let schema = programs.dump(url, "--schema-only --create").await;
        let roles = r#"pg_dumpall --roles-only -d "$URL" | grep -v restrict"#;
        let roles = programs.shell(roles, &[("URL", url)]).await.expect(0);
        let lines = schema.lines().chain(roles.stdout.lines());
        lines.map(str::to_owned).collect()
    }

    /// The role keeps what it had before the scripts, and nothing else.
    async fn assert_undone(&self) {
        let after = self.dump_publisher().await;
        let differing = Vec::from_iter(self.publisher_before.symmetric_difference(&after));
        assert!(differing.is_empty(), "{differing:#?}");
        let is_undone = format!(
            "SELECT NOT rolreplication AND NOT pg_has_role(oid, 'app', 'MEMBER')
                 AND has_database_privilege(oid, current_database(), 'CREATE')
                 AND shobj_description(oid, 'pg_authid') = 'of the administrator'
                 AND NOT EXISTS (SELECT FROM pg_publication)
             FROM pg_roles WHERE rolname = '{}'",
            self.bed.name
        );
        assert!(self.bed.subscriber().await.holds(&is_undone).await);
    }
}

#[tokio::test]
async fn the_released_scripts_are_undone_by_their_record() {
    let migration = PreparedMigration::start().await;
    let file = migration.install("walbraid.toml");
    for server in SERVERS {
        let undo = PreparedMigration::print_script(&file, server, &["--undo"]).await;
        migration.run_script(server, &undo).await;
    }
    migration.assert_undone().await;
}

mod long {
    use walbraid_tests::process::Process;

    use super::*;
    use crate::offered::assert_fields;

    async fn cut_over(file: &Path) {
        run(file, &["setup", "--create-schema=all"]).await.expect(0);
        let mut process = Process::start(file, &["run"]);
        process.expect_in_log("");
        run(file, &["wait", "--timeout", "100"]).await.expect(0);
        let cutover = [
            "cutover",
            "--verify",
            "--quiet-period=0",
            "--reverse",
            "--json",
        ];
        let report = run(file, &cutover).await.expect(0).stdout;
        assert_fields(MIGRATION, "cutover", &report.parse().unwrap());
        process.end().await;
    }

    #[tokio::test]
    async fn the_released_files_serve_a_migration_its_reversal_and_the_undo() {
        let migration = PreparedMigration::start().await;
        let (bed, file) = (&migration.bed, migration.install("walbraid.toml"));
        cut_over(&file).await;

        let reverse = migration.install("walbraid.reverse.toml");
        let mut process = Process::start(&reverse, &["run"]);
        process.expect_in_log("no_usable_index");
        let subscriber = bed.subscriber().await;
        let insert = "INSERT INTO item (name) VALUES ('two'); INSERT INTO tag VALUES (1)";
        subscriber.run(insert).await;
        run(&reverse, &["wait", "--timeout", "100"]).await.expect(0);
        let rows = "SELECT (SELECT count(*) FROM item) || ' ' || count(*) FROM tag";
        assert_eq!(bed.publisher().await.value(rows).await, "2 1");
        process.terminate().await;
        let slot = format!("walbraid_{}_reverse", bed.name);
        subscriber.until_free(&slot).await;
        run(&reverse, &["teardown", "--yes"]).await.expect(0);

        // The reverse stream's file leads to the first one, in which the servers change places.
        for (server, part) in SERVERS.into_iter().zip(SERVERS.into_iter().rev()) {
            let undo = PreparedMigration::print_script(&reverse, part, &["--undo"]).await;
            migration.run_script(server, &undo).await;
        }
        migration.assert_undone().await;
    }
}

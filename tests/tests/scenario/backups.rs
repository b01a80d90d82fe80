//! Every copy of a database in which walbraid is installed works without walbraid.
//!
//! PostgreSQL's own programs make the copies and judge them.

mod subscriber_upgrade;

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::session::{Session, with_database};
use walbraid_tests::stack::Stack;
use walbraid_tests::text::AssertText;
use walbraid_tests::workspace::root;

use crate::ddl::commands::{as_role, assert_has};
use crate::ddl::replicating;

const APPLICATION: &str = include_str!("backups/application.sql");

/// The schemas that the scripts of a migration add.
pub(crate) const MIGRATION_SCHEMAS: &str =
    "CREATE SCHEMA walbraid_gate; CREATE SCHEMA walbraid_reverse";

/// Each copies the database `$FROM` into the empty database `$TO`.
const PLAIN_DUMP: &str = r#"pg_dump "$FROM" | psql -q -1 -v ON_ERROR_STOP=1 "$TO""#;
pub(crate) const CUSTOM_DUMP: &str = r#"pg_dump -Fc "$FROM" | pg_restore -d "$TO""#;
const PARALLEL_DUMP: &str = r#"pg_dump -Fd -j3 -f dump "$FROM"; pg_restore -j3 -d "$TO" dump"#;
const SCHEMA_DUMP: &str = r#"pg_dump -Fc --schema-only "$FROM" | pg_restore -d "$TO""#;

/// A bed whose servers have the version of the programs.
pub(crate) async fn bed_for(programs: &Client) -> Bed {
    Bed::on(Stack::own(programs.major, programs.major).await).await
}

/// Creates a database beside the one at `url`, and returns its URL.
pub(crate) async fn create_database(url: &str, name: &str, options: &str) -> String {
    let server = Session::open(&with_database(url, "postgres")).await;
    server
        .run(&format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"))
        .await;
    server
        .run(&format!("CREATE DATABASE {name} {options}"))
        .await;
    with_database(url, name)
}

/// Copies a database with a script that must print no message. Returns the copy's URL.
pub(crate) async fn copy_with(programs: &Client, script: &str, url: &str) -> String {
    let copy = create_database(url, "restored", "").await;
    let outcome = programs
        .shell(script, &[("FROM", url), ("TO", &copy)])
        .await;
    assert_eq!((outcome.code, &*outcome.stderr), (0, ""), "{script}");
    copy
}

/// The shell example of a page of the manual that contains `words`.
pub(crate) fn find_example(page: &str, words: &str) -> String {
    let text = std::fs::read_to_string(root().join("docs/operations").join(page)).unwrap();
    let examples = text.split("```sh\n").skip(1);
    let mut examples = examples.map(|rest| rest.split_once("```").unwrap().0);
    examples.find(|one| one.contains(words)).unwrap().to_owned()
}

/// The application's owner can write and migrate, and gets no warning.
async fn assert_usable(programs: &Client, url: &str, owner: &str, kind: &str) {
    let url = as_role(url, owner);
    let script = r#"echo "$WORKLOAD" | psql -q -v ON_ERROR_STOP=1 "$URL""#;
    let variables = [
        ("URL", &*url),
        ("WORKLOAD", include_str!("backups/workload.sql")),
    ];
    let outcome = programs.shell(script, &variables).await;
    assert_eq!((outcome.code, &*outcome.stderr), (0, ""), "{kind}: {url}");
}

/// Installs everything on both servers: the capture, schema `walbraid` and delete tracking. The
/// application belongs to an ordinary role with the bed's name. Returns the bed of the way back.
async fn install(bed: &Bed) -> Bed {
    let (owner, back) = (&bed.name, bed.open_beside().await);
    bed.both(&format!(
        "CREATE ROLE {owner} LOGIN PASSWORD 'secret'; ALTER DATABASE {owner} OWNER TO {owner};
         SET ROLE {owner}; {APPLICATION} INSERT INTO items VALUES (1, 'a'), (2, 'b');
         INSERT INTO moods VALUES ('bad'); INSERT INTO events VALUES (1)"
    ))
    .await;
    let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
    bed.run_on_subscriber(&publish).await;
    let (there, here) = (&bed.publisher_url, &bed.subscriber_url);
    for (own, other, from, to) in [(bed, &back, there, here), (&back, bed, here, there)] {
        let mut config = own.config().without(&["snapshot.mode"]);
        config
            .text("publisher", "url", from)
            .text("publisher", "keyless_tables", "full")
            .text("publisher", "origin", "none")
            .text("subscriber", "url", to)
            .text("ddl", "mode", "replicate")
            .set("conflicts", "track_deletes", true)
            .text("conflicts", "feedback_slots", &other.name);
        own.set_up(&config).await;
    }
    for url in [there, here] {
        let session = Session::open(url).await;
        session.run("DELETE FROM items WHERE id = 2").await;
        let is_installed = "SELECT (SELECT count(*) FROM pg_event_trigger) = 5
            AND EXISTS (SELECT FROM walbraid.tombstones)";
        session.assert_true(is_installed).await;
    }
    back
}

#[tokio::test]
async fn the_owner_backs_up_and_restores_as_the_manual_says() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await;
    let _back = install(&bed).await;
    bed.both(MIGRATION_SCHEMAS).await;
    let (owner, example) = (&bed.name, find_example("backups.md", "--use-list"));
    for url in [&bed.publisher_url, &bed.subscriber_url] {
        let copy = create_database(url, "restored", &format!("OWNER {owner}")).await;
        let (from, to) = (as_role(url, owner), as_role(&copy, owner));
        let variables = [("DATABASE", &*from), ("NEW_DATABASE", &*to)];
        assert_eq!(
            programs.shell(&example, &variables).await.expect(0).stderr,
            ""
        );
        let dump = programs.dump(&to, "").await;
        dump.assert_has(&["1\ta\n"]);
        dump.assert_lacks(&["walbraid"]);
        assert_usable(&programs, &copy, owner, "the owner's dump").await;
        let bare = r#"pg_dump -Fc "$FROM" | pg_restore --no-comments -1 -d "$TO""#;
        let copy = Session::open(&copy_with(&programs, bare, url).await).await;
        copy.run("CREATE TABLE keyless (id int); DELETE FROM keyless")
            .await;
    }
}

#[tokio::test]
async fn setup_says_how_to_back_up_and_replaces_a_schema_that_was_restored_without_data() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await.bare();
    bed.both(APPLICATION).await;
    let mut config = replicating(&bed);
    config.set("conflicts", "track_deletes", true);
    let pipeline = bed.not_set_up(&config);
    let said = pipeline.succeed(&["setup"]).await.stdout;
    assert_has(&said, &["pg_dump", "--exclude-schema=walbraid"]);
    let owner = &bed.name;
    bed.run_on_publisher(&format!(
        "CREATE ROLE {owner} LOGIN PASSWORD 'secret'; INSERT INTO items VALUES (1, 'a');
             GRANT SELECT ON ALL TABLES IN SCHEMA public TO {owner}"
    ))
    .await;
    programs.dump(&as_role(&bed.publisher_url, owner), "").await;

    let copy = copy_with(&programs, SCHEMA_DUMP, &bed.subscriber_url).await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    config.text("subscriber", "url", &copy);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    let copied = Session::open(&copy)
        .await
        .value("SELECT name FROM items")
        .await;
    assert_eq!(copied, "a");
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::stack::Server;

    use super::*;

    async fn check_every_kind_of_copy(major: u32) {
        let programs = Client::find_version("pg_dump", major).await;
        let bed = bed_for(&programs).await.bare();
        let _back = install(&bed).await;
        let owner = &bed.name;
        for (server, url) in [
            (Server::Publisher, &bed.publisher_url),
            (Server::Subscriber, &bed.subscriber_url),
        ] {
            for script in [PLAIN_DUMP, CUSTOM_DUMP, PARALLEL_DUMP, SCHEMA_DUMP] {
                let copy = copy_with(&programs, script, url).await;
                let extent = if script == SCHEMA_DUMP { "-s" } else { "" };
                let restored = programs.dump(&copy, extent).await;
                assert!(restored == programs.dump(url, extent).await, "{script}");
                let give = format!("ALTER DATABASE restored OWNER TO {owner}");
                Session::open(&copy).await.run(&give).await;
                assert_usable(&programs, &copy, owner, script).await;
            }
            let template = format!("TEMPLATE {owner} OWNER {owner}");
            let copy = create_database(url, "restored", &template).await;
            assert_usable(&programs, &copy, owner, "template").await;

            bed.stack.promote_standby(server).await;
            assert_usable(&programs, url, owner, "promoted standby").await;
            let newest = Client::find_version("pg_dump", 18).await;
            bed.stack.upgrade(server, newest.major).await;
            assert_usable(&newest, url, owner, "pg_upgrade").await;
            copy_with(&newest, CUSTOM_DUMP, url).await;
        }
    }

    #[tokio::test]
    async fn every_kind_of_copy_works_on_14() {
        check_every_kind_of_copy(14).await;
    }

    #[tokio::test]
    async fn every_kind_of_copy_works_on_18() {
        check_every_kind_of_copy(18).await;
    }
}

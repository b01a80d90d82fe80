//! Publishing a table without a key never makes the application's writes fail unannounced.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::config::Config;
use walbraid_tests::process::run;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;

use crate::ddl::commands::assert_has;
use crate::ddl::{assert_same, migrate, replicating};
use crate::init::scripts::await_pause;
use crate::teardown::leaving::InitializedStream;

/// The first five tables have no replica identity, each for another reason.
const TABLES: &str = r#"
    CREATE TABLE "no ""key" (id int);
    CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
    CREATE TABLE silent (id int PRIMARY KEY); ALTER TABLE silent REPLICA IDENTITY NOTHING;
    CREATE TABLE orphan (id int NOT NULL); CREATE UNIQUE INDEX gone ON orphan (id);
    ALTER TABLE orphan REPLICA IDENTITY USING INDEX gone; DROP INDEX gone;
    CREATE TABLE parent (id int) PARTITION BY LIST (id);
    CREATE SCHEMA elsewhere; CREATE TABLE elsewhere.part PARTITION OF parent DEFAULT;
    CREATE TABLE keyed (id int PRIMARY KEY); CREATE UNLOGGED TABLE unlogged (id int);
    CREATE TABLE elsewhere.unpublished (id int)"#;
const DELETES: &str = r#"DELETE FROM "no ""key"; DELETE FROM deferred; DELETE FROM silent;
    DELETE FROM orphan; DELETE FROM parent"#;
const FULL_TABLES: &str = "SELECT coalesce(string_agg(relname, ' ' ORDER BY relname), '')
    FROM pg_class WHERE relreplident = 'f' AND relnamespace::regnamespace::text <> 'walbraid'";

async fn check_publisher_script(bed: &Bed) {
    let (programs, publisher) = (Client::find("psql").await, bed.publisher().await);
    let options = ["--schema=public", "--set=publisher.keyless_tables=refuse"];
    let stream = InitializedStream::new(bed, &programs, &bed.name, &options).await;
    publisher.run(TABLES).await;
    let refused = stream.run_script("publisher", &[]).await.expect(3).stderr;
    assert_has(&refused, &["on 5 table(s)", "keyless_tables = \"full\""]);
    publisher.run(DELETES).await;
    let is_untouched = format!("SELECT to_regrole('{}') IS NULL", bed.name);
    publisher.assert_true(&is_untouched).await;

    let statements = refused
        .lines()
        .filter(|line| line.starts_with("ALTER TABLE"));
    let statements = String::from_iter(statements);
    let expected = "deferred no \"key orphan part silent";
    publisher.run(&format!("BEGIN; {statements}")).await;
    assert_eq!(publisher.value(FULL_TABLES).await, expected);
    publisher.run("ROLLBACK").await;

    let full = ["--set=publisher.keyless_tables=full"];
    stream.run_script("publisher", &full).await.expect(0);
    assert_eq!(publisher.value(FULL_TABLES).await, expected);
    publisher.run(DELETES).await;
    stream.run_script("publisher", &["--undo"]).await.expect(0);
    assert_eq!(publisher.value(FULL_TABLES).await, "");
}

#[tokio::test]
async fn the_script_refuses_tables_without_an_identity_or_gives_them_one() {
    check_publisher_script(&Bed::new().await.bare()).await;
}

const STORED: &str = "b int GENERATED ALWAYS AS (a + 1) STORED";
const IDENTITIES: &str =
    "SELECT string_agg(relname || '=' || relreplident::text, ' ' ORDER BY relname)
    FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace";
const PUBLISHES_GENERATED: &str = "SELECT pubgencols = 's' FROM pg_publication";

#[tokio::test]
async fn the_script_gives_a_table_with_a_generated_column_an_identity_that_works_or_refuses() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("psql").await);
    let full = ["--set=publisher.keyless_tables=full"];
    let stream = InitializedStream::new(&bed, &programs, &bed.name, &full).await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!(
            "CREATE TABLE indexed (a int NOT NULL UNIQUE, {STORED});
             CREATE TABLE keyed (a int PRIMARY KEY, {STORED});
             CREATE TABLE virtual (a int UNIQUE, b int GENERATED ALWAYS AS (a + 1) VIRTUAL)"
        ))
        .await;
    let refused = stream.run_script("publisher", &[]).await.expect(3).stderr;
    assert_has(&refused, &["on 1 table(s)", "public.virtual"]);
    publisher
        .run("ALTER TABLE virtual ALTER a SET NOT NULL")
        .await;
    stream.run_script("publisher", &[]).await.expect(0);
    publisher
        .run("DELETE FROM indexed; DELETE FROM virtual")
        .await;
    assert!(!publisher.holds(PUBLISHES_GENERATED).await);
    stream.run_script("publisher", &["--undo"]).await.expect(0);
    publisher
        .assert_value(IDENTITIES, "indexed=d keyed=d virtual=d")
        .await;

    publisher
        .run(&format!(
            "CREATE TABLE sums (a int, {STORED}); CREATE TABLE codes (a int, {STORED} PRIMARY KEY)"
        ))
        .await;
    stream.run_script("publisher", &[]).await.expect(0);
    publisher.run("DELETE FROM sums; DELETE FROM codes").await;
    publisher.assert_true(PUBLISHES_GENERATED).await;
}

#[tokio::test]
async fn setup_and_the_capture_keep_tables_with_generated_columns_writable() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    bed.both(&format!(
        "CREATE TABLE old (a int NOT NULL UNIQUE, {STORED})"
    ))
    .await;
    publisher.run("INSERT INTO old VALUES (1)").await;
    let same_identity = "ALTER TABLE old REPLICA IDENTITY USING INDEX old_a_key";
    bed.run_on_subscriber(same_identity).await;
    let mut pipeline = bed.pipeline_with(&with_full_identity(&bed)).await;
    assert_same(&bed, &pipeline).await;
    // The publication's new option has the tables copied again.
    pipeline.consumer().expect_event("table_out_of_sync");
    for (migration, expected, publishes_generated) in [
        (
            "CREATE TABLE t (a int NOT NULL UNIQUE); INSERT INTO t VALUES (1)",
            "old=i t=f",
            false,
        ),
        (&format!("ALTER TABLE t ADD {STORED}"), "old=i t=i", false),
        ("ALTER TABLE old ADD PRIMARY KEY (a)", "old=d t=i", false),
        ("ALTER TABLE t DROP CONSTRAINT t_a_key", "old=d t=f", true),
        (
            &format!(
                "CREATE TABLE u (a int, {STORED}); INSERT INTO u VALUES (1); UPDATE u SET a = 2"
            ),
            "old=d t=f u=f",
            true,
        ),
    ] {
        let updates = "UPDATE t SET a = a + 1; UPDATE old SET a = a + 1";
        publisher.run(&format!("{migration}; {updates}")).await;
        assert_eq!(publisher.value(IDENTITIES).await, expected, "{migration}");
        assert_eq!(
            publisher.holds(PUBLISHES_GENERATED).await,
            publishes_generated
        );
    }
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_future_partition_has_its_generated_columns_published_only_if_it_commits_without_a_key() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let mut pipeline = bed.pipeline_with(&with_full_identity(&bed)).await;
    let partition = format!(
        "CREATE TABLE root (a int PRIMARY KEY, {STORED}) PARTITION BY LIST (a);
         CREATE TABLE leaf (LIKE root INCLUDING GENERATED); INSERT INTO leaf VALUES (1);
         ALTER TABLE root ATTACH PARTITION leaf DEFAULT; UPDATE leaf SET a = 2;
         CREATE TABLE scratch (LIKE root INCLUDING GENERATED); DROP TABLE scratch"
    );
    publisher.run(&partition).await;
    assert!(!publisher.holds(PUBLISHES_GENERATED).await);
    assert_eq!(publisher.value(IDENTITIES).await, "leaf=d");
    assert_same(&bed, &pipeline).await;
    pipeline.consumer().expect_event("table_out_of_sync");
    let lookalike = "CREATE TABLE spare (LIKE root INCLUDING GENERATED)";
    publisher.run(lookalike).await;
    publisher.assert_true(PUBLISHES_GENERATED).await;
    publisher
        .run("INSERT INTO spare VALUES (1); UPDATE spare SET a = 2")
        .await;
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_capture_gives_way_when_a_publication_gains_tables_that_are_in_use() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE a (id int); CREATE TABLE z (id int)",
    )
    .await;
    let (administrator, application) = (bed.publisher().await, bed.publisher().await);
    let publish =
        format!("DROP PUBLICATION {PUBLICATION}; CREATE PUBLICATION {PUBLICATION} FOR TABLE t");
    administrator.run(&publish).await;
    bed.set_up(&with_full_identity(&bed)).await;
    application.run("BEGIN; DELETE FROM z").await;
    let work = async {
        await_pause(&bed.publisher().await).await;
        application.run("DELETE FROM a; COMMIT").await;
    };
    let add = format!("ALTER PUBLICATION {PUBLICATION} ADD TABLE a, z");
    tokio::join!(administrator.run(&add), work);
    assert_eq!(application.value(FULL_TABLES).await, "a z");
}

fn with_full_identity(bed: &Bed) -> Config {
    let mut config = replicating(bed);
    config.text("publisher", "keyless_tables", "full");
    config
}

/// Each migration, and the tables that have REPLICA IDENTITY FULL after it.
const MIGRATIONS: &[(&str, &str)] = &[
    ("UPDATE old SET id = 2", "old"),
    ("ALTER TABLE old ADD PRIMARY KEY (id)", ""),
    (
        "CREATE TABLE t (id int, a int); INSERT INTO t VALUES (1, 1); UPDATE t SET a = 2",
        "t",
    ),
    (
        "ALTER TABLE t RENAME TO u; ALTER TABLE u ADD PRIMARY KEY (id)",
        "",
    ),
    (
        "ALTER TABLE u DROP CONSTRAINT u_pkey; UPDATE u SET a = 3",
        "u",
    ),
    ("ALTER TABLE u ADD PRIMARY KEY (a); UPDATE u SET id = 4", ""),
    ("ALTER TABLE u DROP a; UPDATE u SET id = 5", "u"),
    (
        "CREATE UNIQUE INDEX i ON u (id); ALTER TABLE u REPLICA IDENTITY USING INDEX i",
        "",
    ),
    ("DROP INDEX i; UPDATE u SET id = 6", "u"),
    (
        "ALTER TABLE u ADD PRIMARY KEY (id) DEFERRABLE; DELETE FROM u",
        "u",
    ),
    (
        "DROP TABLE u; CREATE TABLE c AS SELECT 1 AS id; UPDATE c SET id = 2",
        "c",
    ),
    ("ALTER TABLE c REPLICA IDENTITY FULL", "c"),
    ("ALTER TABLE c ADD PRIMARY KEY (id)", "c"),
    (
        "DROP TABLE c; CREATE TABLE p (id int NOT NULL) PARTITION BY LIST (id)",
        "",
    ),
    (
        "CREATE TABLE p1 PARTITION OF p DEFAULT; INSERT INTO p VALUES (1); DELETE FROM p",
        "p1",
    ),
    ("ALTER TABLE p ADD PRIMARY KEY (id)", ""),
    (
        "CREATE DOMAIN code AS int; CREATE TABLE d (k code PRIMARY KEY, a int)",
        "",
    ),
    (
        "INSERT INTO d VALUES (1, 1); DROP DOMAIN code CASCADE; UPDATE d SET a = 2",
        "d",
    ),
    ("DROP TABLE d; CREATE TEMPORARY TABLE scratch (id int)", ""),
];

async fn check_capture(bed: &Bed) {
    let (publisher, owner) = (bed.publisher().await, &bed.name);
    publisher
        .run(&format!(
            "CREATE ROLE {owner}; GRANT CREATE ON SCHEMA public TO {owner}; SET ROLE {owner};
             CREATE TABLE old (id int); INSERT INTO old VALUES (1)"
        ))
        .await;
    let grant = format!("CREATE ROLE {owner}; GRANT CREATE ON SCHEMA public TO {owner}");
    bed.run_on_subscriber(&grant).await;
    let mut config = with_full_identity(bed);
    config
        .text("ddl", "trusted_roles", owner)
        .set("kafka", "partitions", 2);
    let mut pipeline = bed.not_set_up(&config);
    pipeline.succeed(&["setup", "--create-schema=all"]).await;
    pipeline.start();
    assert_same(bed, &pipeline).await;
    for (migration, expected) in MIGRATIONS {
        publisher.run(migration).await;
        assert_eq!(publisher.value(FULL_TABLES).await, *expected, "{migration}");
    }
    assert_same(bed, &pipeline).await;
    let reports = "SELECT count(*) FROM walbraid.ddl_reports";
    assert_eq!(bed.subscriber().await.value(reports).await, "0");
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_capture_keeps_full_identity_exactly_while_a_table_has_no_key() {
    check_capture(&Bed::new().await.bare()).await;
}

/// Whether a new table without a key takes a DELETE.
async fn takes_deletes(publisher: &Session) -> bool {
    let attempt = "CREATE TABLE attempt (id int); DELETE FROM attempt; DROP TABLE attempt";
    publisher.try_rows(attempt).await.is_ok()
}

#[tokio::test]
async fn setup_makes_the_capture_follow_the_setting() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    pipeline.catch_up().await;
    assert!(!takes_deletes(&publisher).await);
    let full = "--set=publisher.keyless_tables=full";
    let report = pipeline.succeed(&["check", full]).await.stdout;
    assert_has(&report, &["does not follow \"publisher.keyless_tables\""]);
    for (setup, expected) in [
        (&["setup", full][..], true),
        (&["setup", "--set=publisher.keyless_tables=refuse"], false),
    ] {
        pipeline.succeed(setup).await;
        assert_eq!(takes_deletes(&publisher).await, expected, "{setup:?}");
    }
    assert_same(&bed, &pipeline).await;
    let reports = "SELECT count(*) FROM walbraid.ddl_reports";
    assert_eq!(bed.subscriber().await.value(reports).await, "0");
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_capture_warns_if_a_column_list_defeats_full_identity() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, hidden int)").await;
    let publish = format!(
        "DROP PUBLICATION {PUBLICATION}; CREATE PUBLICATION {PUBLICATION} FOR TABLE t (id)"
    );
    bed.run_on_publisher(&publish).await;
    bed.set_up(&with_full_identity(&bed)).await;
    let migration = r#"psql "$URL" -c 'ALTER TABLE t DROP CONSTRAINT t_pkey'"#;
    let programs = Client::find("psql").await;
    let outcome = programs
        .shell(migration, &[("URL", &bed.publisher_url)])
        .await;
    assert_has(
        &outcome.expect(0).stderr,
        &["fail on published table public.t"],
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_script_and_the_capture_work_on_14() {
        let stack = Stack::own(14, 14).await;
        check_publisher_script(&Bed::on(stack.between(&stack, &stack)).await.bare()).await;
        check_capture(&Bed::on(stack).await.bare()).await;
    }

    #[tokio::test]
    async fn a_reversal_gives_way_to_a_transaction_on_the_subscriber() {
        let bed = Bed::bare_with("CREATE TABLE a (id int); CREATE TABLE z (id int)").await;
        let mut config = bed.config();
        config.text("publisher", "keyless_tables", "full");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        pipeline.catch_up().await;
        // Only the publisher has FULL so far.
        pipeline.succeed(&["schema", "diff"]).await;
        let reader = bed.subscriber().await;
        reader.run("BEGIN; TABLE z").await;
        let work = async {
            await_pause(&bed.subscriber().await).await;
            reader.run("TABLE a; COMMIT").await;
        };
        let cutover = ["cutover", "--quiet-period=0", "--reverse"];
        let (outcome, ()) = tokio::join!(pipeline.run(&cutover), work);
        outcome.expect(0);
        assert_eq!(reader.value(FULL_TABLES).await, "a z");
        reader.run("DELETE FROM a; DELETE FROM z").await;
        pipeline.await_end().await;
        let file = pipeline.config.with_extension("reverse.toml");
        run(&file, &["teardown", "--yes"]).await.expect(0);
    }

    #[tokio::test]
    async fn a_table_that_joins_a_publication_through_its_root_gets_full_identity() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let script = format!(
            "DROP PUBLICATION {PUBLICATION}
             CREATE PUBLICATION {PUBLICATION} FOR TABLE t WITH (publish_via_partition_root)
             CREATE TABLE p (id int NOT NULL, a int) PARTITION BY LIST (id)
             CREATE TABLE p1 PARTITION OF p (PRIMARY KEY (id)) DEFAULT
             CREATE TABLE unpublished (id int)
             INSERT INTO p VALUES (1, 1), (2, 2)"
        );
        migrate(&publisher, &script).await;
        let mut pipeline = bed.pipeline_with(&with_full_identity(&bed)).await;
        pipeline.consumer().expect_event("table_out_of_sync");
        publisher
            .run(&format!("ALTER PUBLICATION {PUBLICATION} ADD TABLE p"))
            .await;
        assert_eq!(publisher.value(FULL_TABLES).await, "p p1");
        pipeline.catch_up().await;
        publisher
            .run("UPDATE p SET a = 3 WHERE id = 1; DELETE FROM p WHERE id = 2")
            .await;
        pipeline.finish_equal(&bed).await;
    }
}

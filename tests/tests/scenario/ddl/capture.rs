//! The DDL capture does no harm: when it is restored, broken, outdated, or in a read-only database.

mod cost;
pub(crate) mod drift;
mod unseen;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::workspace::root;

use crate::backups::{CUSTOM_DUMP, bed_for, copy_with, create_database, find_example};
use crate::ddl::commands::{as_role, assert_has};
use crate::ddl::{assert_same, migrate, replicating};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";
const KEY: &str = "SELECT key FROM walbraid_ddl.secret";

/// Sets up a stream, and leaves it with the capture of 0.2.0.
async fn set_up_as_0_2_0(bed: &Bed) -> Pipeline {
    bed.both(TABLE).await;
    let pipeline = bed.set_up(&replicating(bed)).await;
    let path = root().join("cli/tests/upgrade/0.2.0/capture.sql");
    let publisher = bed.publisher().await;
    publisher
        .run(
            "DROP EVENT TRIGGER walbraid_ddl_start, walbraid_ddl_rewrite, walbraid_ddl_drop,
             walbraid_ddl_end; DROP SCHEMA walbraid_ddl CASCADE",
        )
        .await;
    publisher.run(&std::fs::read_to_string(path).unwrap()).await;
    pipeline
}

async fn make_read_only(bed: &Bed) {
    let alter = format!(
        "ALTER DATABASE {} SET default_transaction_read_only = on",
        bed.name
    );
    bed.publisher().await.run(&alter).await;
}

#[tokio::test]
async fn the_capture_of_0_2_0_is_reported_and_replaced_without_losing_its_backlog() {
    let bed = Bed::new().await.bare();
    let (mut pipeline, publisher) = (set_up_as_0_2_0(&bed).await, bed.publisher().await);
    pipeline.start_producer();
    pipeline
        .producer()
        .wait_for_log(event("capture_breaks_restores"))
        .await;
    pipeline.terminate().await;
    for mode in ["ddl.mode=replicate", "ddl.mode=off"] {
        let report = pipeline
            .run(&["check", "--set", mode])
            .await
            .expect(0)
            .stdout;
        assert_has(&report, &["a dump of the publisher cannot be restored"]);
    }
    publisher
        .run("ALTER TABLE t ADD a int; INSERT INTO t VALUES (1, 1)")
        .await;
    // A stream without replicated DDL does not depend on a superuser.
    let role = &bed.name;
    let create = format!("CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret'");
    publisher.run(&create).await;
    let url = format!("--set=publisher.url={}", as_role(&bed.publisher_url, role));
    let warned = pipeline.run(&["setup", "--set=ddl.mode=off", &url]).await;
    assert_has(&warned.expect(0).stderr, &["capture_not_replaced"]);
    let key = publisher.value(KEY).await;
    let made = pipeline.run(&["setup"]).await.expect(0).stdout;
    assert_has(&made, &["created DDL capture"]);
    publisher
        .run("REFRESH MATERIALIZED VIEW walbraid_ddl.secret")
        .await;
    assert_eq!(publisher.value(KEY).await, key);
    pipeline.start_producer();
    pipeline.start_consumer();
    assert_same(&bed, &pipeline).await;
    let report = pipeline.run(&["check"]).await.expect(0).stdout;
    assert!(!report.contains("cannot be restored"), "{report}");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_read_only_publisher_is_drained() {
    let bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    let mut pipeline = bed.set_up(&replicating(&bed)).await;
    // A crash empties the shadow, and the producer would rebuild it.
    let backlog =
        "ALTER TABLE t ADD a int; INSERT INTO t VALUES (1, 1); TRUNCATE walbraid_ddl.shadow";
    bed.publisher().await.run(backlog).await;
    make_read_only(&bed).await;
    pipeline.start_producer();
    pipeline.start_consumer();
    assert_same(&bed, &pipeline).await;
    // This command fires event triggers, and is allowed in a read-only transaction.
    bed.publisher().await.run("REINDEX TABLE t").await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_broken_capture_fails_no_command_and_the_loss_is_marked() {
    let bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync"));
    pipeline.catch_up().await;
    let publisher = bed.publisher().await;
    let script = "DROP TABLE walbraid_ddl.probe
        CREATE INDEX ON t (id)";
    migrate(&publisher, script).await;
    pipeline
        .consumer()
        .wait_for_log(event("table_out_of_sync").with("42P01"))
        .await;
    pipeline.terminate().await;
    let script = "DROP TABLE walbraid_ddl.shadow CASCADE
        ALTER TABLE t ADD a int
        DROP FUNCTION walbraid_ddl.emit_signed, walbraid_ddl.keep_identities
        CREATE TEMPORARY TABLE scratch AS SELECT 1
        DROP MATERIALIZED VIEW walbraid_ddl.secret
        DROP FUNCTION walbraid_ddl.read_key
        DROP TABLE t";
    migrate(&publisher, script).await;
    pipeline.run(&["setup"]).await.expect(0);
    assert_eq!(
        publisher
            .value(&format!("SELECT length(key) FROM ({KEY}) k"))
            .await,
        "128"
    );
}

#[tokio::test]
async fn the_capture_fails_no_transaction_through_its_own_locks_or_reads() {
    let bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    bed.set_up(&replicating(&bed)).await;
    let (first, second) = (bed.publisher().await, bed.publisher().await);
    for step in [
        "BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE TEMPORARY TABLE a AS SELECT 1",
        "CREATE TEMPORARY TABLE b AS SELECT 1",
        "COMMIT",
    ] {
        first.run(step).await;
        second.run(step).await;
    }
    first
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await;
    second.run("ALTER TABLE t ADD a int").await;
    first.run("ALTER TABLE t ADD b int; COMMIT").await;
    first.run("BEGIN; LOCK walbraid_ddl.shadow").await;
    second
        .run("SET lock_timeout = 10; ALTER TABLE t ADD c int")
        .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_read_only_publisher_with_the_capture_of_0_2_0_is_drained() {
        let bed = Bed::new().await.bare();
        let mut pipeline = set_up_as_0_2_0(&bed).await;
        bed.publisher().await.run("INSERT INTO t VALUES (1)").await;
        make_read_only(&bed).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_dump_with_the_capture_of_0_2_0_restores_as_the_manual_says() {
        let programs = Client::find("pg_dump").await;
        let bed = bed_for(&programs).await.bare();
        set_up_as_0_2_0(&bed).await;
        let view = "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM t";
        bed.publisher().await.run(view).await;
        let dump = r#"pg_dump -Fc -f old.dump "$FROM"; pg_dump -f old.sql "$FROM""#;
        let restore = r#"! pg_restore -d "$NEW_DATABASE" old.dump"#;
        let refresh = r#"psql "$NEW_DATABASE" -c 'REFRESH MATERIALIZED VIEW total'"#;
        let repair = find_example("upgrading.md", "DROP EVENT TRIGGER");
        for recipe in [
            find_example("upgrading.md", "--use-list"),
            find_example("upgrading.md", "sed "),
            format!("{restore}\n{repair}\n{refresh}"),
        ] {
            let copy = create_database(&bed.publisher_url, "restored", "").await;
            let variables = [("FROM", &*bed.publisher_url), ("NEW_DATABASE", &*copy)];
            let script = format!("{dump}\n{recipe}");
            programs.shell(&script, &variables).await.expect(0);
            let restored = Session::open(&copy).await;
            restored.run("ALTER TABLE t ADD a int; TABLE total").await;
        }
    }

    #[tokio::test]
    async fn a_restored_capture_is_idle_until_resync_or_setup_gives_it_a_key() {
        let programs = Client::find("pg_dump").await;
        let bed = bed_for(&programs).await.bare();
        let role = &bed.name;
        bed.both(TABLE).await;
        let mut config = replicating(&bed);
        let mut pipeline = bed.pipeline_with(&config).await;
        let reader = format!(
            "CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret' IN ROLE pg_read_all_data"
        );
        bed.publisher().await.run(&reader).await;
        pipeline.catch_up().await;
        pipeline.terminate().await;
        let copy = copy_with(&programs, CUSTOM_DUMP, &bed.publisher_url).await;
        let restored = Session::open(&copy).await;
        restored.until_free(role).await;
        restored
            .run(&format!(
                "SELECT pg_drop_replication_slot('{role}');
                 SELECT pg_create_logical_replication_slot('watch', 'test_decoding')"
            ))
            .await;
        restored.run("CREATE TABLE idle (); DROP TABLE idle").await;
        let messages = "SELECT count(*) FROM pg_logical_slot_get_changes('watch', NULL, NULL)
                        WHERE starts_with(data, 'message')";
        assert_eq!(restored.value(messages).await, "0");

        config.text("publisher", "url", &as_role(&copy, role));
        let mut pipeline = bed.not_set_up(&config);
        assert_has(
            &pipeline.run(&["check"]).await.stdout,
            &["has no signing key"],
        );
        let resync = ["resync", "--all", "--yes"];
        let refused = pipeline.run(&resync).await.expect(12);
        assert_has(&refused.stderr, &["setup --print-capture > capture.sql"]);
        let as_superuser = format!("--set=publisher.url={copy}");
        let done = pipeline
            .run(&[&resync[..], &[&as_superuser]].concat())
            .await;
        assert_has(&done.expect(0).stdout, &["installed the DDL capture"]);
        restored.run(&refused.stdout).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        restored.run("CREATE TABLE later AS SELECT 7 AS id").await;
        pipeline.catch_up().await;
        assert_eq!(bed.subscriber().await.value("TABLE later").await, "7");
        pipeline.terminate().await;

        restored
            .run("REFRESH MATERIALIZED VIEW walbraid_ddl.secret WITH NO DATA")
            .await;
        restored.until_free(role).await;
        pipeline.start_producer();
        let message = pipeline.producer().stops(15).await;
        assert_has(&message, &["has no signing key", "walbraid setup"]);
        let made = pipeline.run(&["setup", &as_superuser]).await.expect(0);
        assert_has(&made.stdout, &["created DDL capture"]);
        pipeline.start_producer();
        pipeline.start_consumer();
        restored
            .run("ALTER TABLE later ADD note text DEFAULT 'new'")
            .await;
        pipeline.catch_up().await;
        let note = "SELECT note FROM later";
        assert_eq!(bed.subscriber().await.value(note).await, "new");
        pipeline.terminate().await;
    }
}

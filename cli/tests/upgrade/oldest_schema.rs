//! The commands that end a stream work on the oldest schema `walbraid`, also beside a backup.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;

use crate::V0_1_SCHEMA_3;
use crate::restore::{configure_restored, json_lines, restore_schema_3, restore_schemas};

const VERSION: &str = "SELECT version FROM walbraid.version";

/// Takes the locks that `pg_dump` holds while it runs.
const BEGIN_DUMP: &str = "
    SET application_name = 'pg_dump';
    BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY;
    DO $$ BEGIN
        EXECUTE (SELECT format('LOCK %s IN ACCESS SHARE MODE', string_agg(oid::regclass::text, ','))
                 FROM pg_class WHERE relkind = 'r' AND relnamespace = 'walbraid'::regnamespace);
    END $$";

/// Restores the stream, and returns a session that acts as a running `pg_dump`.
async fn restore_beside_dump(bed: &Bed) -> Session {
    restore_schema_3(bed).await;
    let dump = bed.subscriber().await;
    dump.run(BEGIN_DUMP).await;
    dump
}

async fn promote_beside_dump(bed: Bed) {
    let _dump = restore_beside_dump(&bed).await;
    let subscriber = bed.subscriber().await;
    let pipeline = bed.not_set_up(&configure_restored(&bed));

    let refusal = pipeline.run(&["conflicts"]).await;
    assert!(refusal.stderr.contains("walbraid setup"), "{refusal:?}");
    assert_eq!(subscriber.value(VERSION).await, "3");

    let promote = ["promote", "--force", "--rollback-prepared=stays"];
    let promoted = pipeline.run(&promote).await;
    let log = promoted.expect(0).stderr;
    assert!(
        log.contains("(\"pg_dump\"), so that the promotion"),
        "{log}"
    );
    let end = "SELECT stream_end FROM walbraid.streams";
    assert_eq!(subscriber.value(end).await, "promoted");
    let last = "SELECT EXISTS (SELECT FROM event WHERE name = 'last')";
    assert!(subscriber.holds(last).await);
}

async fn tear_down_beside_dump(bed: Bed) {
    let dump = restore_beside_dump(&bed).await;
    let mut config = configure_restored(&bed);
    config.text("publisher", "url", &bed.publisher_url).text(
        "publisher",
        "publication",
        "released",
    );
    let config = bed.write(&config, "walbraid");

    let mut teardown = Process::start(&config, &["teardown", "--without-slot", "--yes"]);
    teardown
        .expect_in_log("waits for session")
        .expect_in_log(event("changes_not_applied"))
        .expect_in_log(event("slot_not_removed"));
    teardown.wait_for_log("waits for session").await;
    dump.run("SELECT count(*) FROM walbraid.streams; COMMIT")
        .await;
    assert_eq!(teardown.end().await, 0);
    let is_gone = "SELECT to_regnamespace('walbraid') IS NULL";
    assert!(dump.holds(is_gone).await);
}

/// The two cases are one test because they share a registry, which is slow to start.
#[tokio::test]
async fn promote_and_teardown_work_on_the_oldest_schema_during_a_dump() {
    let stack = Stack::with_empty_registry().await;
    let schemas = json_lines(V0_1_SCHEMA_3, "schemas.jsonl");
    restore_schemas(&schemas, &stack.addresses.registry_url).await;
    let open_bed = async || Bed::on(stack.between(&stack, &stack)).await.bare();
    tokio::join!(
        promote_beside_dump(open_bed().await),
        tear_down_beside_dump(open_bed().await),
    );
}

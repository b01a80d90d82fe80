//! The current consumer resumes the streams that the releases wrote and partly applied.
//!
//! The `README.md` in each release's folder describes its fixture.

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, run};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::restore::{
    json_lines, renamed_lines, restore_offsets, restore_records, restore_schema_3, restore_schemas,
    restore_subscriber, side_topic, upgrade_schemas,
};
use crate::{V0_1_SCHEMA_3, V0_1_SCHEMA_4};

const PENDING: &str = "SELECT coalesce(string_agg(gid, ' ' ORDER BY gid), '')
                       FROM walbraid.prepared WHERE commit_end_lsn IS NULL";

#[tokio::test]
async fn a_released_stream_with_pending_prepared_transactions_is_resumed() {
    let bed = Bed::on(Stack::with_empty_registry().await).await.bare();
    let schemas = json_lines(V0_1_SCHEMA_3, "schemas.jsonl");
    restore_schemas(&schemas, &bed.stack.addresses.registry_url).await;
    restore_schema_3(&bed).await;
    let subscriber = bed.subscriber().await;
    assert_eq!(subscriber.value(PENDING).await, "commits rolls_back stays");

    let mut config = bed.config();
    config
        .text("kafka", "group.id", &bed.name)
        .text("publisher", "slot", "released");
    let config = bed.write(&config, "walbraid");
    let consumer = Process::start(&config, &["consume", "--set", "stream=released"]);
    until("the last transaction is applied", PATIENCE, async || {
        let last = "SELECT EXISTS (SELECT FROM event WHERE name = 'last')";
        subscriber.holds(last).await.then_some(())
    })
    .await;
    consumer.terminate().await;

    let rows = r#"SELECT string_agg(r, E'\n' ORDER BY r COLLATE "C") FROM (
                      SELECT (id, price, tags, md5(body))::text FROM item
                      UNION ALL SELECT event::text FROM event) AS rows (r)"#;
    assert_eq!(
        subscriber.value(rows).await,
        V0_1_SCHEMA_3.read("rows.txt").trim_end()
    );
    assert_eq!(subscriber.value(PENDING).await, "stays");
}

/// A dump also loses the origin of each row, which would make the next update a conflict.
const AS_IF_REPLICATED: &str = "
    SELECT pg_replication_origin_session_setup(min(roname)) FROM walbraid.stream_origins
    WHERE stream = 'released';
    BEGIN; UPDATE public.note SET body = body; COMMIT;
    SELECT pg_replication_origin_session_reset()";

const COPIES: &str = "SELECT string_agg(table_name || ' ' || state, ', ' ORDER BY table_name)
                      FROM walbraid.table_sync";
const COPY_LEFTOVERS: &str = "SELECT format('%s chunks, %s parked',
                                  (SELECT count(*) FROM walbraid.copy_chunks),
                                  (SELECT count(*) FROM walbraid.parked))";
const TOMBSTONES: &str = "SELECT string_agg(t::text, ' ' ORDER BY key_hash)
                          FROM walbraid.tombstones t";
const ROWS: &str = r#"SELECT string_agg(r, E'\n' ORDER BY r COLLATE "C") FROM (
                          SELECT 'item' || (id, price, tags, md5(body))::text FROM item
                          UNION ALL SELECT 'note' || note::text FROM note
                          UNION ALL SELECT 'price' || price::text FROM price
                          UNION ALL SELECT 'stock' || stock::text FROM stock) AS rows (r)"#;

/// Restores the topics and the subscriber of 0.1.0 with schema 4. The group has the bed's name.
async fn restore_schema_4(bed: &Bed) -> Session {
    let restore = async |suffix: &str, partitions, records: Vec<Value>| {
        restore_records(&side_topic(&bed.topic, suffix), partitions, &records).await;
    };
    let control = renamed_lines(
        V0_1_SCHEMA_4,
        "control.jsonl",
        &[("walbraid.released", &bed.name)],
    );
    tokio::join!(
        restore("", 3, json_lines(V0_1_SCHEMA_4, "records.jsonl")),
        restore(".control", 1, control),
        restore(".snapshot", 2, json_lines(V0_1_SCHEMA_4, "snapshot.jsonl")),
    );
    let restoring = restore_subscriber(V0_1_SCHEMA_4, bed).await;
    restoring.run(AS_IF_REPLICATED).await;
    bed.subscriber().await
}

/// Resumes the fixture of 0.1.0 with schema 4 in one `lanes.order`, and checks the end state.
async fn resume_schema_4(bed: &Bed, subscriber: &Session, order: &str) {
    let in_flight = "item ready, note ready, price copying, stock copying";
    assert_eq!(subscriber.value(COPIES).await, in_flight);
    assert_eq!(subscriber.value(COPY_LEFTOVERS).await, "2 chunks, 4 parked");
    assert_eq!(subscriber.value(PENDING).await, "commits rolls_back stays");
    let tombstones = subscriber.value(TOMBSTONES).await;

    let mut config = bed.config();
    config
        .text("kafka", "group.id", &bed.name)
        .set("kafka", "partitions", 3)
        .text("publisher", "slot", "released")
        .text("snapshot", "mode", "initial")
        .set("consumer", "prepared_age_warning_ms", 0)
        .text("lanes", "order", order);
    let note = r#"conflicts.tables."public.note""#;
    config
        .set(note, "track_deletes", true)
        .text(note, "insert_exists", "apply_remote")
        .text(note, "update_deleted", "skip")
        .text(note, "update_missing", "apply_or_skip");
    let config = bed.write(&config, "walbraid");
    let command = async |arguments: &[&str]| {
        let arguments = [arguments, &["--set", "stream=released"]].concat();
        run(&config, &arguments).await.expect(0).stdout
    };
    let conflicts = async || {
        let report: Value = serde_json::from_str(&command(&["conflicts", "--json"]).await).unwrap();
        report["conflicts"].as_array().unwrap().clone()
    };
    upgrade_schemas(bed).await;
    let stored_conflicts = conflicts().await;

    let mut consumer = Process::start(&config, &["consume", "--set", "stream=released"]);
    consumer.expect_in_log("public.note is out of sync");
    let end = V0_1_SCHEMA_4.read("end-lsn.txt");
    command(&["wait", "--lsn", end.trim_end(), "--timeout", "100"]).await;
    until("the copies are ready", PATIENCE, async || {
        let ready = "item ready, note ready, price ready, stock ready";
        (subscriber.value(COPIES).await == ready).then_some(())
    })
    .await;
    consumer.terminate().await;

    // The subscriber deleted notes 1 and 2. Without their tombstones, an update would insert them.
    let published = V0_1_SCHEMA_4.read("rows.txt");
    let is_deleted = |row: &&str| row.starts_with("note(1,") || row.starts_with("note(2,");
    let expected = Vec::from_iter(published.lines().filter(|row| !is_deleted(row)));
    assert_eq!(subscriber.value(ROWS).await, expected.join("\n"));
    assert_eq!(subscriber.value(COPY_LEFTOVERS).await, "0 chunks, 0 parked");
    assert_eq!(subscriber.value(PENDING).await, "stays");
    assert_eq!(subscriber.value(TOMBSTONES).await, tombstones);
    // The skipped update of note 2 is the only known difference.
    let marks = "SELECT string_agg(table_name || ' ' || cause, ', ') FROM walbraid.out_of_sync";
    assert_eq!(subscriber.value(marks).await, "note update_missing");

    let conflicts = conflicts().await;
    assert!(stored_conflicts.iter().all(|one| conflicts.contains(one)));
    let summary = |one: &Value| {
        let fields = [&one["conflict_type"], &one["key"]["id"], &one["outcome"]];
        fields.map(|field| field.as_str().unwrap()).join(" ")
    };
    let mut summaries = Vec::from_iter(conflicts.iter().map(summary));
    summaries.sort();
    let expected = [
        "insert_exists 4 applied",
        "update_deleted 1 skipped",
        "update_deleted 2 skipped",
    ];
    assert_eq!(
        (stored_conflicts.len(), summaries),
        (2, expected.map(String::from).into())
    );

    subscriber.run("DELETE FROM note WHERE id = 3").await;
    let tracked = "SELECT count(*) FROM walbraid.tombstones WHERE relation = 'note'::regclass";
    assert_eq!(subscriber.value(tracked).await, "3");
}

/// The two cases are one test because they share a registry, which is slow to start.
#[tokio::test]
async fn a_released_stream_with_lanes_copies_and_conflicts_is_resumed() {
    let stack = Stack::with_empty_registry().await;
    let schemas = json_lines(V0_1_SCHEMA_4, "schemas.jsonl");
    restore_schemas(&schemas, &stack.addresses.registry_url).await;
    let as_it_was = async {
        let bed = Bed::on(stack.between(&stack, &stack)).await.bare();
        let subscriber = restore_schema_4(&bed).await;
        restore_offsets(V0_1_SCHEMA_4, &bed.topic, &bed.name).await;
        resume_schema_4(&bed, &subscriber, "dependency").await;
    };
    let in_total_order_after_the_offsets_expired = async {
        let bed = Bed::on(stack.between(&stack, &stack)).await.bare();
        let subscriber = restore_schema_4(&bed).await;
        resume_schema_4(&bed, &subscriber, "total").await;
    };
    tokio::join!(as_it_was, in_total_order_after_the_offsets_expired);
}

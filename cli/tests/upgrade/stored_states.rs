//! The current build draws the same conclusions as 0.3.0 from what that release stored: a
//! stopped lane, drift, a pending index build, a marked export, messages, binary chunks, a
//! promotion and a reversal.
//!
//! The `README.md` in the release's folder describes the fixtures.

use serde_json::Value;
use walbraid_schemas::StopKind;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::offered::{assert_fields, json};
use crate::restore::{configure_restored, restore_chunks, restore_stream, upgrade_schemas};
use crate::restore_export::{assert_exported, restore_stream_with_export, state_topic};
use crate::{Release, V0_3};

const STOPPED: Release = Release("0.3.0/stopped");
const COPYING: Release = Release("0.3.0/copying");
const PROMOTED: Release = Release("0.3.0/promoted");
const REVERSED: Release = Release("0.3.0/reversed");

/// Runs a command with `--json`. The fixture has lines of `POINTER VALUE` for what it concluded,
/// where `*` stands for any text.
async fn assert_concluded(fixture: Release, pipeline: &Pipeline, command: &str) -> Value {
    let report = json(pipeline, &[command]).await;
    for line in fixture.read(&format!("{command}.txt")).lines() {
        let (pointer, expected) = line.split_once(' ').unwrap();
        let found = report.pointer(pointer).unwrap_or(&Value::Null);
        let is_same =
            expected == "*" && found.is_string() || expected.parse().ok().as_ref() == Some(found);
        assert!(is_same, "{}: {line}: {report:#}", fixture.0);
    }
    report
}

async fn create_schema(bed: &Bed) {
    let schema = V0_3.read("schema.sql");
    bed.subscriber().await.run(&schema).await;
}

fn configure_stopped(bed: &Bed) -> Config {
    let mut config = configure_restored(bed);
    config
        .text("ddl", "mode", "replicate")
        .text("export", "topic_prefix", &bed.name)
        .text("export", "include_tables", "public.item")
        .text("export", "message_prefixes", "app");
    config
}

#[tokio::test]
async fn a_released_stream_with_a_stop_drift_an_index_build_and_a_marked_export_is_resumed() {
    let bed = Bed::on(Stack::with_empty_registry().await).await.bare();
    create_schema(&bed).await;
    restore_stream_with_export(STOPPED, &bed, 1).await;
    upgrade_schemas(&bed).await;
    let mut pipeline = bed.not_set_up(&configure_stopped(&bed));
    let status = assert_concluded(STOPPED, &pipeline, "status").await;
    assert_fields(STOPPED, "status", &status);

    let subscriber = bed.subscriber().await;
    subscriber.run("DELETE FROM item WHERE id = 9").await;
    pipeline.start_consumer();
    let mut exporter = Process::start(&pipeline.config, &["export"]);
    exporter.expect_in_log("public.item");
    let end = STOPPED.read("end-lsn.txt");
    let wait = ["wait", "--lsn", end.trim_end(), "--timeout", "100"];
    pipeline.run(&wait).await.expect(0);
    // The index is built beside the stream.
    let (state, expected) = (STOPPED.read("state.sql"), STOPPED.read("state.txt"));
    until("the rows and the index are there", PATIENCE, async || {
        (subscriber.value(&state).await == expected.trim_end()).then_some(())
    })
    .await;
    exporter.terminate().await;
    pipeline.terminate().await;

    let status = json(&pipeline, &["status"]).await;
    assert!(
        status["export"]["tables"][0]["mark"].is_string(),
        "{status:#}"
    );
    assert_eq!(status["drift"][0]["object"], "default public.item.name");
    assert_exported(STOPPED, &bed).await;
    state_topic(&bed).delete().await;
}

#[tokio::test]
async fn released_binary_chunks_are_loaded() {
    let bed = Bed::new().await.bare();
    create_schema(&bed).await;
    tokio::join!(
        restore_stream(COPYING, &bed, 1),
        restore_chunks(COPYING, &bed)
    );
    let mut pipeline = bed.not_set_up(&configure_restored(&bed));
    pipeline.start_consumer();
    let subscriber = bed.subscriber().await;
    until("the copy is ready", PATIENCE, async || {
        let ready = "SELECT state = 'ready' FROM walbraid.table_sync";
        subscriber.holds(ready).await.then_some(())
    })
    .await;
    pipeline.terminate().await;
    let rows = r"SELECT string_agg(stock::text, E'\n' ORDER BY id) FROM stock";
    assert_eq!(
        subscriber.value(rows).await,
        COPYING.read("rows.txt").trim_end()
    );
}

/// Restores a subscriber whose lanes are fenced, and checks that no consumer takes them.
async fn restore_fenced(fixture: Release, bed: &Bed) -> Pipeline {
    create_schema(bed).await;
    restore_stream(fixture, bed, 1).await;
    let pipeline = bed.not_set_up(&configure_restored(bed));
    let fenced = StopKind::LaneOwnedElsewhere.exit_code();
    pipeline.run(&["consume"]).await.expect(fenced.into());
    assert_concluded(fixture, &pipeline, "status").await;
    pipeline
}

#[tokio::test]
async fn a_released_promotion_stays_fenced_and_keeps_its_result() {
    let bed = Bed::new().await.bare();
    let pipeline = restore_fenced(PROMOTED, &bed).await;
    let report = assert_concluded(PROMOTED, &pipeline, "promote").await;
    assert_fields(PROMOTED, "promote", &report);
}

#[tokio::test]
async fn a_stream_that_the_release_reversed_stays_fenced() {
    restore_fenced(REVERSED, &Bed::new().await.bare()).await;
}

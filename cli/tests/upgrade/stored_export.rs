//! The current consumer and exporter finish a stream of 0.2.0, which has schema changes and
//! sequence values in its backlog, and an export in the middle of a copy.
//!
//! The `README.md` in the release's folder describes the fixture.

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::V0_2;
use crate::capture::replicate_ddl_and_sequences;
use crate::offered::json;
use crate::restore::{configure_restored, upgrade_schemas};
use crate::restore_export::{assert_exported, restore_stream_with_export, state_topic};

/// The backlog rewrites this table, for which an exporter may mark it.
const REWRITTEN: &str = "item";

const REPORTS: &str = "SELECT string_agg(command, ', ' ORDER BY command) FROM walbraid.ddl_reports";

/// Restores the registry, Kafka and the subscriber, and returns the configuration for them.
async fn restore(bed: &Bed) -> Pipeline {
    restore_stream_with_export(V0_2, bed, 2).await;
    let mut config = configure_restored(bed);
    replicate_ddl_and_sequences(&mut config)
        .set("kafka", "partitions", 2)
        .text("export", "topic_prefix", &bed.name);
    bed.not_set_up(&config)
}

/// Each exported table with the rows of its unfinished copy, as `status` has them.
async fn describe_export(pipeline: &Pipeline) -> String {
    let status = json(pipeline, &["status"]).await;
    let tables = status["export"]["tables"].as_array().unwrap().iter();
    let describe = |one: &Value| {
        let name = one["table"].as_str().unwrap();
        assert!(one["mark"].is_null() || name == REWRITTEN, "{one}");
        format!("{name} {}", one["copied_rows"])
    };
    Vec::from_iter(tables.map(describe)).join(", ")
}

async fn assert_applied(subscriber: &Session) {
    let state = subscriber.value(&V0_2.read("state.sql")).await;
    assert_eq!(state, V0_2.read("state.txt").trim_end());
    assert_eq!(subscriber.value(REPORTS).await, "COMMENT, GRANT");
    // Only polls carry `ticket` and `invoice`. A sequence that feeds a column may be ahead.
    for line in V0_2.read("sequences.txt").lines() {
        let (name, value) = line.split_once(' ').unwrap();
        let reached = format!("SELECT is_called AND last_value >= {value} FROM {name}");
        until(line, PATIENCE, async || {
            subscriber.holds(&reached).await.then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_released_stream_with_ddl_sequences_and_an_export_in_mid_copy_is_resumed() {
    let bed = Bed::on(Stack::with_empty_registry().await).await.bare();
    let mut pipeline = restore(&bed).await;
    let subscriber = bed.subscriber().await;
    let stored = "SELECT format('version %s, %s items, ticket %s', version,
                      (SELECT count(*) FROM item), last_value) FROM walbraid.version, ticket";
    assert_eq!(
        subscriber.value(stored).await,
        "version 5, 3 items, ticket 10"
    );
    assert_eq!(subscriber.value(REPORTS).await, "COMMENT");
    upgrade_schemas(&bed).await;
    let in_mid_copy = "item null, obsolete null, price 3, stock 0";
    assert_eq!(describe_export(&pipeline).await, in_mid_copy);

    pipeline.start_consumer();
    let mut exporter = Process::start(&pipeline.config, &["export"]);
    exporter.expect_in_log(&format!("table public.{REWRITTEN} may be incomplete"));
    let end = V0_2.read("end-lsn.txt");
    let wait = ["wait", "--lsn", end.trim_end(), "--timeout", "100"];
    pipeline.run(&wait).await.expect(0);
    assert_applied(&subscriber).await;
    exporter.terminate().await;
    pipeline.terminate().await;

    let finished = "item null, price null, review null, stock null";
    assert_eq!(describe_export(&pipeline).await, finished);
    assert_exported(V0_2, &bed).await;
    state_topic(&bed).delete().await;
}

//! The JSON fields, metrics and routes that the single lane in `interface` does not show: those
//! of several lanes, copies, marks, conflicts, `verify`, `tail` and the status page.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::Process;
use walbraid_tests::session::with_database;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::LAST_RELEASE;
use crate::offered::{add_fields, assert_offered, assert_routes, get, json, metrics, missing};

const FIELDS: &str = "feature-json-fields.txt";
const METRICS: &str = "feature-metrics.txt";

/// The subscriber has a row of its own in `t`, and rounds the values of `rounded`.
async fn create_tables(bed: &Bed) {
    bed.both(
        "CREATE TABLE t (id int PRIMARY KEY, v int, body text);
         ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
         CREATE TABLE emptied (id int PRIMARY KEY);
         CREATE TABLE copied (id int PRIMARY KEY);
         INSERT INTO copied VALUES (1);
         CREATE TABLE rounded (id int PRIMARY KEY, v numeric)",
    )
    .await;
    let narrow = "ALTER TABLE rounded ALTER v TYPE numeric(5, 0); INSERT INTO t VALUES (1, 0)";
    bed.subscriber().await.run(narrow).await;
}

/// Causes a conflict, a mark, a dependency between lanes, and each kind of change.
async fn write(bed: &Bed) {
    let publisher = bed.publisher().await;
    for sql in [
        "INSERT INTO t VALUES (1, 1, repeat('toast', 600))",
        "INSERT INTO t VALUES (2, 2); UPDATE t SET v = 3 WHERE id = 1",
        "DELETE FROM t WHERE id = 2",
        "INSERT INTO rounded VALUES (1, 1.5)",
        "TRUNCATE emptied",
        "INSERT INTO emptied VALUES (1); SELECT pg_logical_emit_message(true, 'prefix', 'text')",
    ] {
        publisher.run(sql).await;
    }
}

/// The fields of the reports that do not change while the test waits. Also checks the exit codes
/// that are results instead of errors.
async fn fixed_fields(bed: &Bed, pipeline: &Pipeline) -> BTreeSet<String> {
    let mut fields = BTreeSet::new();
    let conflicts = json(pipeline, &["conflicts"]).await;
    add_fields("conflicts", &conflicts, &mut fields);
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    for line in pipeline
        .run(&["tail", "--json"])
        .await
        .expect(0)
        .stdout
        .lines()
    {
        add_fields("tail", &parse(line), &mut fields);
    }
    // These reports end with an error code: `rounded` differs, and the publication does not exist.
    for (arguments, code) in [
        (&["verify", "--json"][..], 7),
        (
            &["check", "--json", "--set", "publisher.publication=absent"],
            15,
        ),
    ] {
        let report = pipeline.run(arguments).await.expect(code).stdout;
        add_fields(arguments[0], &parse(&report), &mut fields);
    }
    let absent = with_database(&bed.subscriber_url, "absent");
    let absent = format!("subscriber.url={absent}");
    let doctor = pipeline.run(&["doctor", "--json", "--set", &absent]).await;
    add_fields("doctor", &parse(&doctor.stdout), &mut fields);
    let cutover = ["cutover", "--verify", "--quiet-period", "0.1"];
    pipeline.run(&cutover).await.expect(8);
    fields
}

#[tokio::test]
async fn released_json_fields_metrics_and_routes_of_later_features_are_served() {
    // Copies wait for the open transactions of the whole server, so the servers are not shared.
    let bed = Bed::on(Stack::own(18, 18).await).await.bare();
    create_tables(&bed).await;
    let mut config = bed.config();
    config
        .set("kafka", "partitions", 2)
        .text("lanes", "key", "id")
        .text("lanes", "order", "dependency")
        .text("conflicts.tables.t", "insert_exists", "apply_remote")
        .set("conflicts.tables.t", "track_deletes", true)
        .text("metrics", "listen", "127.0.0.2:0");
    let pipeline = bed.set_up(&config).await;
    let mut process = Process::start(&pipeline.config, &["run"]);
    process.expect_in_log("WARN");
    write(&bed).await;
    pipeline.catch_up().await;
    let mut fields = fixed_fields(&bed, &pipeline).await;
    assert_routes(LAST_RELEASE, "routes.txt", &process).await;

    // A row lock keeps the copy in flight, and the deferred statement waits for the copy.
    let holder = bed.subscriber().await;
    holder.run("BEGIN; SELECT FROM copied FOR UPDATE").await;
    pipeline.run(&["doctor", "--max-age", "0"]).await.expect(5);
    pipeline.run(&["resync", "--yes", "copied"]).await.expect(0);
    let defer = "INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
                 SELECT stream, 'public', 'copied', 'SELECT 1' FROM walbraid.streams";
    bed.subscriber().await.run(defer).await;

    // Some counts are published only every few seconds.
    let (mut served, deadline) = (BTreeSet::new(), Instant::now() + PATIENCE / 2);
    until("the reports are complete", PATIENCE, async || {
        for command in ["status", "explain"] {
            add_fields(command, &json(&pipeline, &[command]).await, &mut fields);
        }
        let page = get(&process, "/page.json").await.json().await.unwrap();
        add_fields("page", &page, &mut fields);
        served.extend(metrics(&process).await);
        let is_complete = missing(LAST_RELEASE, FIELDS, &fields).is_empty()
            && missing(LAST_RELEASE, METRICS, &served).is_empty();
        (is_complete || Instant::now() > deadline).then_some(())
    })
    .await;
    assert_offered(LAST_RELEASE, FIELDS, &fields);
    assert_offered(LAST_RELEASE, METRICS, &served);
    process.terminate().await;
}

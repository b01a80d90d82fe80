//! The JSON fields, metrics and routes since 0.2.0 for replicated DDL, sequences, the export,
//! `schema diff` and `status --listen`.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::Process;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::LAST_RELEASE;
use crate::capture::replicate_ddl_and_sequences;
use crate::offered::{add_fields, assert_offered, assert_routes, get, json, metrics, missing};

const FIELDS: &str = "ddl-export-json-fields.txt";
const METRICS: &str = "ddl-export-metrics.txt";

/// An index on `gate` cannot be built while another session holds advisory lock 7.
const SCHEMA: &str = "
    CREATE TABLE t (id serial PRIMARY KEY, v int);
    CREATE FUNCTION gate(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN $1; END'";

/// The fields of the reports that do not change while the test waits.
async fn fixed_fields(bed: &Bed, pipeline: &Pipeline) -> BTreeSet<String> {
    let mut fields = BTreeSet::new();
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let tail = pipeline.run(&["tail", "--json"]).await.expect(0).stdout;
    for line in tail.lines() {
        add_fields("tail", &parse(line), &mut fields);
    }
    let differ = "ALTER TABLE t ALTER v SET DEFAULT 1";
    bed.subscriber().await.run(differ).await;
    let diff = pipeline.run(&["schema", "diff", "--json"]).await.expect(7);
    add_fields("schema-diff", &parse(&diff.stdout), &mut fields);
    fields
}

#[tokio::test]
async fn released_json_fields_metrics_and_routes_of_ddl_and_the_export_are_served() {
    // Copies wait for the open transactions of the whole server, so the servers are not shared.
    let bed = Bed::on(Stack::own(18, 18).await).await.bare();
    bed.both(SCHEMA).await;
    let mut config = bed.config();
    replicate_ddl_and_sequences(&mut config)
        .text("export", "topic_prefix", &bed.name)
        .text("metrics", "listen", "127.0.0.2:0");
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_in_log("WARN");
    let mut exporter = Process::start(&pipeline.config, &["export"]);
    pipeline.catch_up().await;
    let publisher = bed.publisher().await;
    // A grant is reported instead of replicated.
    let migration = "ALTER TABLE t ADD added int; INSERT INTO t (v) VALUES (1);
                     GRANT SELECT ON t TO PUBLIC";
    publisher.run(migration).await;
    pipeline.catch_up().await;
    let mut fields = fixed_fields(&bed, &pipeline).await;
    let mut served = metrics(&exporter).await;

    // The export stops at an unsupported type, and the consumer waits in a schema change.
    exporter.expect_in_log("cannot export");
    let unsupported = "ALTER TABLE t ADD place tid; INSERT INTO t (place) VALUES ('(0,1)')";
    publisher.run(unsupported).await;
    assert_ne!(exporter.end().await, 0);
    let holder = bed.subscriber().await;
    holder.run("SELECT pg_advisory_lock(7)").await;
    publisher.run("CREATE INDEX ON t (gate(id))").await;

    let listen = ["status", "--listen", "127.0.0.2:0", "--watch", "1"];
    let server = Process::start(&pipeline.config, &listen);
    server.wait_for_log("127.0.0.2:").await;
    assert_routes(LAST_RELEASE, "status-routes.txt", &server).await;
    let deadline = Instant::now() + PATIENCE / 2;
    until("the reports are complete", PATIENCE, async || {
        add_fields("status", &json(&pipeline, &["status"]).await, &mut fields);
        let page = get(&server, "/page.json").await.json().await.unwrap();
        add_fields("status-page", &page, &mut fields);
        served.extend(metrics(&server).await);
        served.extend(metrics(pipeline.producer()).await);
        served.extend(metrics(pipeline.consumer()).await);
        let is_complete = missing(LAST_RELEASE, FIELDS, &fields).is_empty()
            && missing(LAST_RELEASE, METRICS, &served).is_empty();
        (is_complete || Instant::now() > deadline).then_some(())
    })
    .await;
    assert_offered(LAST_RELEASE, FIELDS, &fields);
    assert_offered(LAST_RELEASE, METRICS, &served);
    drop(holder);
    server.terminate().await;
    pipeline.terminate().await;
}

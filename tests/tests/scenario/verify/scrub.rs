//! Differences are remembered, and the scrub finds them without false alarms.

mod damage;
mod printing;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;
use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::process::await_route;
use walbraid_tests::scrub_reads::{KEY_SHAPES, READS_MAX, measure_reads};
use walbraid_tests::session::Session;
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::{PATIENCE, moment, until};

async fn read_scrub(pipeline: &Pipeline) -> Value {
    pipeline.succeed(&["status", "--json"]).await.json()["scrub"].take()
}

async fn list_marks(subscriber: &Session) -> String {
    let select = "SELECT concat(string_agg(table_name, ' ' ORDER BY table_name))
                  FROM walbraid.out_of_sync WHERE cause = 'different'";
    subscriber.value(select).await
}

async fn until_true(subscriber: &Session, condition: &str) {
    let select = format!("SELECT ({condition}) IS TRUE");
    subscriber.await_true_within(&select, 3 * PATIENCE).await;
}

/// Waits until a pass that begins after this call has ended.
async fn await_pass(subscriber: &Session) {
    let now = subscriber.value("SELECT now()").await;
    let pass = subscriber
        .value("SELECT coalesce(max(pass), 0) FROM walbraid.scrubs")
        .await;
    let passed = format!("SELECT compared_at > '{now}' AND pass > {pass} + 1 FROM walbraid.scrubs");
    until_true(subscriber, &passed).await;
}

async fn list_omitted(pipeline: &Pipeline) -> BTreeMap<String, String> {
    let scrub = read_scrub(pipeline).await;
    let text = |value: &Value| value.as_str().unwrap().replace("public.", "");
    let omitted = scrub["not_compared"].as_array().unwrap().iter();
    omitted
        .map(|one| (text(&one["table"]), text(&one["reason"])))
        .collect()
}

/// After two hours without a comparison, only this table keeps waiting.
async fn assert_longest_wait(pipeline: &Pipeline, subscriber: &Session, table: &str) {
    let age = "UPDATE walbraid.scrub_tables
               SET revision = revision + 1, advanced_at = now() - interval '2 h'";
    subscriber.run(age).await;
    await_pass(subscriber).await;
    let scrub = read_scrub(pipeline).await;
    assert_eq!(scrub["waiting_table"], table);
    assert!(scrub["stalled_seconds"].as_f64().unwrap() > 7200.0);
    let status = pipeline.run(&["status"]).await.stdout;
    status.assert_has(&[&format!("2 hours at table {table}")]);
}

#[tokio::test]
async fn a_difference_is_remembered_until_it_is_repaired() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    bed.run_on_publisher("INSERT INTO t SELECT generate_series(1, 50), 0")
        .await;
    let mut config = bed.config();
    config.text("snapshot", "mode", "initial");
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    let subscriber = bed.subscriber().await;
    subscriber.run("UPDATE t SET v = 1").await;
    pipeline.exit_with(7, &["verify", "--table", "t"]).await;
    assert!(read_scrub(&pipeline).await["compared_at"].is_null());
    assert_ne!(pipeline.run(&["status", "--strict"]).await.code, 0);
    let rehearsal = ["cutover", "--check", "--no-verify"];
    pipeline.exit_with(8, &rehearsal).await;
    pipeline
        .succeed(&["cutover", "--check", "--accept=rows:public.t"])
        .await;
    assert_eq!(subscriber.value("SELECT sum(v) FROM t").await, "50");

    pipeline.succeed(&["verify", "--repair", "--yes"]).await;
    let status = pipeline.succeed(&["status", "--strict"]).await.stdout;
    status.assert_has(&["rows: last compared at 2", "scrub: off"]);
    pipeline.terminate().await;
}

#[tokio::test]
async fn intended_differences_are_named_and_others_are_marked() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    for table in [
        "plain",
        "accepted",
        "archive",
        "filtered",
        "triggered",
        "migrated",
    ] {
        bed.both(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, v int);
             INSERT INTO {table} SELECT generate_series(1, 9), 0"
        ))
        .await;
    }
    bed.both(
        r#"CREATE TABLE sorted (id text COLLATE "C" PRIMARY KEY, pad char(200) DEFAULT '');
           INSERT INTO sorted SELECT chr(65 + n % 2 * 32 + n % 26) || md5(n::text)
           FROM generate_series(1, 25000) n ORDER BY 1"#,
    )
    .await;
    publisher
        .run(&format!(
            "DROP PUBLICATION {PUBLICATION}; ALTER TABLE migrated ADD w int;
         CREATE PUBLICATION most
             FOR TABLE plain, accepted, filtered WHERE (id < 5), triggered, sorted, migrated;
         CREATE PUBLICATION kept FOR TABLE archive WITH (publish = 'insert, update')"
        ))
        .await;
    subscriber
        .run(
            r#"ALTER TABLE sorted ALTER id TYPE text COLLATE "und-x-icu"; UPDATE accepted SET v = 1;
           DELETE FROM accepted WHERE id = 9;
           ALTER TABLE migrated ADD w int;
           CREATE FUNCTION mask() RETURNS trigger LANGUAGE plpgsql
               AS 'BEGIN NEW.v = -1; RETURN NEW; END';
           CREATE TRIGGER mask BEFORE UPDATE ON triggered FOR EACH ROW EXECUTE FUNCTION mask();
           ALTER TABLE triggered ENABLE ALWAYS TRIGGER mask"#,
        )
        .await;
    let mut config = bed.config();
    config.set("publisher", "publication", r#"["most", "kept"]"#);
    config.set("consumer", "scrub_percent", 80);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("table_out_of_sync");
    publisher
        .run("DELETE FROM archive WHERE id > 5; UPDATE triggered SET v = 2")
        .await;
    publisher.run("ALTER TABLE migrated ADD x int").await;
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "accepted");
    pipeline.succeed(&["mark-synced", "public.accepted"]).await;
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "");
    let mut omitted = list_omitted(&pipeline).await;
    for (table, reason) in [
        ("accepted", "mark-synced"),
        ("archive", "omits DELETE"),
        ("filtered", "row filter"),
        ("migrated", "column \"x\""),
        ("triggered", "trigger"),
    ] {
        let found = omitted.remove(table).unwrap_or_default();
        assert!(found.contains(reason), "{table}: {found}");
    }
    assert_eq!(omitted, BTreeMap::new());
    assert_longest_wait(&pipeline, &subscriber, "public.migrated").await;

    for table in ["accepted", "archive", "filtered", "sorted"] {
        subscriber
            .run(&format!(
                "DELETE FROM {table} WHERE id = (SELECT min(id) FROM {table})"
            ))
            .await;
    }
    await_pass(&subscriber).await;
    assert_eq!(
        list_marks(&subscriber).await,
        "accepted archive filtered sorted"
    );
    subscriber.run("INSERT INTO archive VALUES (1, 0)").await;
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "accepted filtered sorted");
    pipeline.terminate().await;
}

#[tokio::test]
async fn mark_synced_accepts_only_the_rows_that_differ_when_it_runs() {
    let bed = Bed::new().await.bare();
    let subscriber = bed.subscriber().await;
    let change = "UPDATE t SET v = 1 WHERE id = 1";
    // Each table's name, its damage before the command, and what follows it.
    let cases = [
        ("equal", "TABLE t", "TABLE t"),
        ("emptied", change, "DELETE FROM t"),
        (
            "grown",
            "INSERT INTO t VALUES (0)",
            "INSERT INTO t VALUES (-1)",
        ),
        ("moved", change, "UPDATE t SET v = (id = 2)::int"),
        (
            "same",
            "DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (0)",
            "TABLE t",
        ),
    ];
    let run = async |sql: &str, table| {
        subscriber
            .run(&sql.replace(" t", &format!(" {table}")))
            .await;
    };
    for (table, damage, _) in cases {
        bed.both(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, v int);
             INSERT INTO {table} SELECT generate_series(1, 9), 0"
        ))
        .await;
        run(damage, table).await;
    }
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 80);
    let mut pipeline = bed.pipeline_with(&config).await;
    let marking = event("table_out_of_sync");
    pipeline.consumer().expect_in_log(marking);
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "emptied grown moved same");
    pipeline.terminate().await;

    let said = pipeline.succeed(&["mark-synced", "--all"]).await.stdout;
    assert!(said.contains("0 changed, 1 missing, 1 extra"), "{said}");
    for (table, _, damage) in cases {
        run(damage, table).await;
    }
    pipeline.start();
    let marking = event("table_out_of_sync");
    pipeline.consumer().expect_in_log(marking);
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "emptied grown moved");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_pass_reads_each_page_about_once_whatever_the_key() {
    for shape in &KEY_SHAPES {
        let reads = measure_reads(shape, 100_000).await;
        assert!(
            (0.7..=READS_MAX).contains(&reads),
            "{}: {reads}",
            shape.name
        );
    }
}

#[tokio::test]
async fn the_scrub_resumes_after_a_restart_and_rests_after_a_stored_cutover() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 50000)")
        .await;
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 80);
    config.text("metrics", "listen", "127.0.0.1:0");
    let mut pipeline = bed.set_up(&config).await;
    let subscriber = bed.subscriber().await;
    // This is the position of an earlier process. Only a resumed pass has its start time.
    subscriber
        .run(
            r#"INSERT INTO walbraid.scrub_tables
               (stream, relation, started_at, key_columns, last_key, end_key)
           SELECT stream, 't'::regclass, '2020-01-01', ARRAY['"id" integer'], '{30000}', '{50000}'
           FROM walbraid.streams;
           DELETE FROM t WHERE id = 1"#,
        )
        .await;
    pipeline.start();
    pipeline.consumer().expect_event("table_out_of_sync");
    until_true(&subscriber, "SELECT true FROM walbraid.out_of_sync").await;
    let different = format!(
        "\nwalbraid_scrub_tables_different{{stream=\"{}\"}} 1",
        bed.name
    );
    let metrics = until("the metrics show the mark", PATIENCE, async || {
        let text = await_route(pipeline.consumer(), "/metrics", 200).await;
        text.contains(&different).then_some(text)
    })
    .await;
    let alerts = include_str!("../../../../compose/monitoring/alerts.yaml");
    let words = alerts.split(|letter| !matches!(letter, 'a'..='z' | '_'));
    for name in words.filter(|word| word.starts_with("walbraid_scrub_")) {
        assert!(metrics.contains(&format!("\n{name}{{")), "{name}");
    }
    subscriber
        .assert_true("SELECT compared_at = '2020-01-01' FROM walbraid.scrubs")
        .await;
    pipeline.succeed(&["verify", "--repair", "--yes"]).await;

    // The plain cutover of 0.6.0 stored this.
    subscriber
        .run("UPDATE walbraid.scrubs SET is_cut_over = true")
        .await;
    until_true(
        &subscriber,
        "SELECT rest_reason LIKE '%cut over%' FROM walbraid.scrubs",
    )
    .await;
    subscriber.run("INSERT INTO t VALUES (0)").await;
    assert_eq!(list_marks(&subscriber).await, "");
    pipeline.succeed(&["setup"]).await;
    until_true(&subscriber, "SELECT true FROM walbraid.out_of_sync").await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_scrub_does_not_make_an_idle_stream_write_more_heartbeats() {
    let bed = Bed::new().await.bare();
    bed.both(
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 200000)",
    )
    .await;
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 90);
    // An idle lane then gets one heartbeat a second, and an active one gets five.
    config.set("producer", "heartbeat_interval_ms", 200);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    let publisher = bed.publisher().await;
    let advance_wal = async |seconds| {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(seconds) {
            publisher.run("SELECT pg_current_xact_id()").await;
            moment(Duration::from_millis(50)).await;
        }
    };
    advance_wal(5).await;
    let began = Instant::now();
    let before = bed.topic.written(1).await;
    advance_wal(10).await;
    let added = bed.topic.written(1).await - before;
    let seconds = began.elapsed().as_secs() as i64;
    assert!(
        (1..=seconds + 4).contains(&added),
        "{added} records in {seconds} s"
    );
    await_pass(&bed.subscriber().await).await;
    pipeline.terminate().await;
}

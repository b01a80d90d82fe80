//! Apply conflicts: detection, resolution, skipping, and two-way replication.

mod administration;
mod copies;
mod groups;
mod joining;
mod leaving;
mod long;
mod marks;
mod mesh;
mod migrations;
mod two_way;
mod untracked;
mod user_code;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::{PATIENCE, until};

/// The records of `walbraid conflicts`.
async fn recorded(pipeline: &Pipeline) -> Vec<Value> {
    let report = pipeline.succeed(&["conflicts", "--json"]).await.json();
    report["conflicts"].as_array().unwrap().clone()
}

/// Each record as "table type outcome".
fn brief(records: &[Value]) -> Vec<String> {
    let fields = ["table_name", "conflict_type", "outcome"];
    records
        .iter()
        .map(|one| fields.map(|name| one[name].as_str().unwrap()).join(" "))
        .collect()
}

async fn rows(session: &Session, table: &str) -> String {
    let all = "coalesce(string_agg(r::text, ' ' ORDER BY r::text COLLATE \"C\"), '')";
    session.value(&format!("SELECT {all} FROM {table} r")).await
}

/// Waits for the consumer's error, runs the `skip` command in it, and restarts the consumer.
/// Returns the LSN.
async fn skip_error(pipeline: &mut Pipeline, code: i32, expected: &str) -> String {
    let message = pipeline.consumer().stops(code).await;
    assert!(message.contains(expected), "{message}");
    assert_eq!(pipeline.consumer().count_in_log("secret"), 0);
    let (_, command) = message.split_once("walbraid skip --lsn ").unwrap();
    let lsn = command.split_whitespace().next().unwrap();
    let refusal = pipeline.fail(2, &["skip", "--lsn", "0/1"]).await;
    assert!(refusal.contains(lsn), "{refusal}");
    pipeline.succeed(&["skip", "--lsn", lsn]).await;
    pipeline.spawn_consumer().expect_event("table_out_of_sync");
    lsn.to_owned()
}

#[tokio::test]
async fn a_duplicate_key_stops_the_stream_until_it_is_skipped() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')")
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber
        .run("UPDATE t SET id = 2, v = 'secret here'")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline
        .consumer()
        .expect_in_log("_missing")
        .expect_event("row_missing");
    publisher
        .run("UPDATE t SET v = 'secret'; DELETE FROM t")
        .await;
    publisher
        .run("INSERT INTO t VALUES (3, 'é😀'), (2, 'secret there')")
        .await;
    publisher.run("INSERT INTO t VALUES (4, 'after')").await;
    let lsn = skip_error(&mut pipeline, 27, "conflict=insert_exists").await;
    subscriber.await_true("SELECT count(*) > 1 FROM t").await;
    assert_eq!(
        rows(&subscriber, "t").await,
        "(2,\"secret here\") (4,after)"
    );
    let kept = "(SELECT change -> 'new' ->> 'v' FROM walbraid.skipped_changes)";
    assert_eq!(rows(&subscriber, kept).await, "(\"secret there\") (é😀)");
    pipeline.exit_with(2, &["skip", "--lsn", &lsn]).await;

    let records = recorded(&pipeline).await;
    let expected = [
        "t update_missing skipped",
        "t delete_missing skipped",
        "t insert_exists stopped",
    ];
    assert_eq!(brief(&records), expected);
    assert_eq!(records[0]["remote_row"], json!({"id": "1", "v": "secret"}));
    assert_eq!(records[1]["key"], json!({"id": "1"}));
    assert_eq!(records[2]["local_row"]["v"], "secret here");
    assert_eq!(records[2]["remote_row"]["v"], "secret there");
    assert_eq!(records[2]["remote_commit_lsn"], lsn);
    let text = pipeline
        .succeed(&["conflicts", "--type", "insert_exists"])
        .await
        .stdout;
    text.assert_has(&["secret here"]);
    text.assert_lacks(&["_missing"]);
    pipeline.terminate().await;
}

/// A migration tool seeds both databases with rows that collide in one or more unique indexes.
#[tokio::test]
async fn seeded_rows_are_resolved_by_type_and_table() {
    let bed = Bed::bare_with(
        "CREATE TABLE history (rank int PRIMARY KEY, version text UNIQUE, side text);
         CREATE TABLE kept (id int, side text, g int GENERATED ALWAYS AS (-id) STORED UNIQUE);
         CREATE TABLE \"it's 100%\" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
             \"e'mail\" varchar(9), live boolean, b bytea, c char(3), j json, a int[],
             twice int GENERATED ALWAYS AS (2 * id) STORED);
         CREATE UNIQUE INDEX ON \"it's 100%\" (lower(\"e'mail\")) WHERE live;
         CREATE TABLE parted (id int, side text) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF parted (UNIQUE (id)) DEFAULT",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run("ALTER PUBLICATION everything SET (publish_via_partition_root)")
        .await;
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let mut config = bed.config();
    config
        .text("conflicts", "insert_exists", "apply_remote")
        .text("conflicts", "multiple_unique_conflicts", "apply_remote")
        .text(
            "conflicts.tables.\"public.kept\"",
            "insert_exists",
            "keep_local",
        );
    let mut pipeline = bed.produce_with(&config).await;
    pipeline.config = bed.write(
        config.text("metrics", "listen", &address.to_string()),
        "served",
    );
    pipeline.start_consumer();
    let seed = |side: &str, accounts: &str| {
        format!(
            "INSERT INTO history VALUES (1, '2.0', '{side}'); INSERT INTO kept VALUES (1, '{side}');
             INSERT INTO parted VALUES (1, '{side}'); INSERT INTO \"it's 100%\" VALUES {accounts}"
        )
    };
    subscriber
        .run(&seed("here", "(DEFAULT, 'a', false), (DEFAULT, 'A', true)"))
        .await;
    publisher
        .run(&seed(
            "there",
            "(DEFAULT, 'a', true, '\\x00ff', 'x', '{ }', '{1,NULL}')",
        ))
        .await;
    pipeline.catch_up().await;
    let expected = [
        "history insert_exists applied",
        "kept insert_exists skipped",
        "parted insert_exists applied",
        "it's 100% multiple_unique_conflicts applied",
    ];
    assert_eq!(brief(&recorded(&pipeline).await), expected);
    assert_eq!(rows(&subscriber, "kept").await, "(1,here,-1)");
    subscriber.run("UPDATE kept SET side = 'there'").await;
    bed.assert_equal().await;
    until("the conflicts are counted", PATIENCE, async || {
        let (mut socket, mut text) = (TcpStream::connect(address).ok()?, String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        socket.read_to_string(&mut text).ok()?;
        text.contains("type=\"insert_exists\"} 3\n").then_some(())
    })
    .await;
    pipeline.terminate().await;
}

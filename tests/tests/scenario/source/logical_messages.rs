//! Any role can write a logical message, so none may stop the stream. Only committed ones arrive.

use serde_json::Value;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::trouble::CARRYING;
use walbraid_tests::wait::eventually;

/// `prefix` is an expression for a text that has no UTF-8 form.
async fn passes(encoding: &str, prefix: &str, lanes: u32) {
    let bed = Bed::new().await.bare();
    let (name, server) = (&bed.name, &bed.stack.addresses.publisher_url);
    let server = Session::open(server).await;
    server.run(&format!("DROP DATABASE {name} (FORCE)")).await;
    let options = format!("TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'");
    server
        .run(&format!("CREATE DATABASE {name} {options}"))
        .await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"))
        .await;
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config.set("kafka", "partitions", lanes);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.producer().expect(&[CARRYING]);
    for sql in [
        "SELECT pg_logical_emit_message(false, 'before', '')".to_owned(),
        format!(
            "INSERT INTO t VALUES (1);
             SELECT pg_logical_emit_message(true, repeat('p', 3000000), '');
             SELECT pg_logical_emit_message(true, {prefix}, '');
             INSERT INTO t VALUES (2)"
        ),
        format!("SELECT pg_logical_emit_message(false, {prefix}, ''); INSERT INTO t VALUES (3)"),
    ] {
        publisher.run(&sql).await;
    }
    pipeline.catch_up_equal(&bed).await;

    // The walsender fails at its first record, before the producer has claimed the topic.
    pipeline.terminate_producer().await;
    let emit = format!("SELECT pg_logical_emit_message(false, {prefix}, '')");
    publisher
        .run(&format!("{emit}; INSERT INTO t VALUES (4)"))
        .await;
    pipeline.spawn_producer().expect(&[CARRYING]);
    pipeline.catch_up_equal(&bed).await;

    eventually("messages are carried again", async || {
        publisher
            .run("SELECT pg_logical_emit_message(true, 'after', '')")
            .await;
        pipeline.catch_up().await;
        let printed = pipeline.succeed(&["tail", "--json"]).await.stdout;
        printed.contains("\"after\"")
    })
    .await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_message_prefix_without_a_utf8_form_stops_nothing() {
    passes("WIN1252", "chr(129)", 1).await;
}

/// Large transactions. `+x` is a committed message, `-x` one that is rolled back, and `rows` is
/// more than a block.
const SAVEPOINTS: [&str; 4] = [
    "rows; SAVEPOINT s; -a; rows; ROLLBACK TO s; +b; COMMIT",
    "rows; SAVEPOINT s; rows; +c; RELEASE s; +d; SAVEPOINT s; rows; ROLLBACK TO s; COMMIT",
    "rows; SAVEPOINT s; SAVEPOINT t; -large; RELEASE t; ROLLBACK TO s; SAVEPOINT t; +e; COMMIT",
    "rows; +f; SAVEPOINT s; -g; rows; ROLLBACK TO s; PREPARE TRANSACTION 'gid'",
];

async fn write_savepoints(bed: &Bed) {
    let (publisher, other) = (bed.publisher().await, bed.publisher().await);
    let gid = format!("'{}'", bed.name);
    for transaction in SAVEPOINTS {
        publisher.run("BEGIN").await;
        for step in transaction.split("; ") {
            let count = if step == "-large" { 2_000 } else { 1 };
            let sql = match step {
                "rows" => "INSERT INTO t SELECT FROM generate_series(1, 2000)".to_owned(),
                _ if step.starts_with(['+', '-']) => format!(
                    "SELECT pg_logical_emit_message(true, '{step}', '')
                     FROM generate_series(1, {count})"
                ),
                _ => step.replace("'gid'", &gid),
            };
            if step.starts_with("ROLLBACK") {
                // This commit flushes the WAL, so that the savepoint can be streamed.
                other.run("INSERT INTO t DEFAULT VALUES").await;
            }
            publisher.run(&sql).await;
        }
    }
    publisher.run(&format!("COMMIT PREPARED {gid}")).await;
}

fn collect_prefixes(value: &Value, found: &mut Vec<String>) {
    found.extend(value["prefix"].as_str().map(str::to_owned));
    let members = value.as_object().into_iter().flat_map(|one| one.values());
    for inner in members.chain(value.as_array().into_iter().flatten()) {
        collect_prefixes(inner, found);
    }
}

async fn check_savepoints(bed: Bed, lanes: u32) {
    bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
    let small = format!(
        "ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'",
        bed.name
    );
    bed.run_on_publisher(&small).await;
    let mut config = bed.config();
    config
        .set("kafka", "partitions", lanes)
        .set("producer", "catch_up_bytes", 10_000)
        .set("publisher", "two_phase", true)
        .text("publisher", "streaming", "on");
    let mut pipeline = bed.pipeline_with(&config).await;
    write_savepoints(&bed).await;
    pipeline.catch_up().await;
    let producer = pipeline.producer.take().unwrap();
    let rereads = producer.count_in_log(event("streamed_transaction_reread"));
    producer.terminate().await;
    // The second round is a backlog.
    write_savepoints(&bed).await;
    pipeline.start_producer();
    pipeline.catch_up_equal(&bed).await;

    let printed = pipeline.succeed(&["tail", "--json"]).await.stdout;
    let mut found = Vec::new();
    for line in printed.lines() {
        collect_prefixes(&line.parse().unwrap(), &mut found);
    }
    found.retain(|prefix| prefix.starts_with(['+', '-']));
    found.sort();
    assert_eq!(found.concat(), "+b+b+c+c+d+d+e+e+f+f");
    assert!(rereads > 0, "no transaction was streamed");
    pipeline.terminate().await;
}

mod long {
    #[tokio::test]
    async fn a_streamed_transaction_has_exactly_its_committed_messages() {
        super::check_savepoints(super::Bed::new().await, 1).await;
    }

    #[tokio::test]
    async fn lanes_have_exactly_the_committed_messages_of_a_streamed_transaction() {
        super::check_savepoints(super::Bed::new().await, 3).await;
    }

    #[tokio::test]
    async fn a_message_prefix_of_invalid_bytes_stops_no_lane() {
        super::passes("SQL_ASCII", "chr(255)", 3).await;
    }
}

//! Any role can write a logical message, so none may stop the stream.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::session::Session;
use walbraid_tests::trouble::CARRYING;
use walbraid_tests::wait::{PATIENCE, until};

/// `prefix` is an expression for a text that has no UTF-8 form.
async fn passes(encoding: &str, prefix: &str, lanes: u32) {
    let bed = Bed::new().await;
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
    pipeline.catch_up().await;
    bed.assert_equal().await;

    // The walsender fails at its first record, before the producer has claimed the topic.
    pipeline.producer.take().unwrap().terminate().await;
    let emit = format!("SELECT pg_logical_emit_message(false, {prefix}, '')");
    publisher
        .run(&format!("{emit}; INSERT INTO t VALUES (4)"))
        .await;
    pipeline.start_producer();
    pipeline.producer().expect(&[CARRYING]);
    pipeline.catch_up().await;
    bed.assert_equal().await;

    until("messages are carried again", PATIENCE, async || {
        publisher
            .run("SELECT pg_logical_emit_message(true, 'after', '')")
            .await;
        pipeline.catch_up().await;
        let printed = pipeline.run(&["tail", "--json"]).await.expect(0).stdout;
        printed.contains("\"after\"").then_some(())
    })
    .await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_message_prefix_without_a_utf8_form_stops_nothing() {
    passes("WIN1252", "chr(129)", 1).await;
}

mod long {
    #[tokio::test]
    async fn a_message_prefix_of_invalid_bytes_stops_no_lane() {
        super::passes("SQL_ASCII", "chr(255)", 3).await;
    }
}

//! A copy of values that have no UTF-8 form stops, and names their column.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::wait::eventually;

use crate::ddl::commands::assert_has;

const WAIT: [&str; 3] = ["wait", "--timeout", "50"];
const ERROR: &str = "column \"note\" has bytes that cannot be converted to UTF-8";

/// A SQL_ASCII publisher whose table `t` ends with an invalid row, after several chunks.
async fn prepare(note_type: &str) -> Bed {
    let bed = Bed::new().await.bare();
    let (name, server) = (&bed.name, &bed.stack.addresses.publisher_url);
    let server = Session::open(server).await;
    server.run(&format!("DROP DATABASE {name} (FORCE)")).await;
    let options = "TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'";
    let create = format!("CREATE DATABASE {name} {options}");
    server.run(&create).await;
    let table = format!("CREATE TABLE t (id int PRIMARY KEY, fine text, note {note_type})");
    bed.both(&table).await;
    let rows = format!(
        "CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES;
         INSERT INTO t SELECT n, repeat('é', 500), 'a' FROM generate_series(1, 3000) n;
         INSERT INTO t VALUES (0, '', 'secret' || chr(233))"
    );
    bed.run_on_publisher(&rows).await;
    bed
}

async fn correct_values(bed: &Bed) {
    let update = "UPDATE t SET note = 'corrected' WHERE id = 0";
    bed.run_on_publisher(update).await;
}

async fn check_copy(note_type: &str) {
    let bed = prepare(note_type).await;
    let mut config = bed.config();
    config.text("snapshot", "mode", "initial");
    let mut pipeline = bed.set_up(&config).await;
    pipeline.spawn_producer().expect_in_log(ERROR);
    pipeline.spawn_consumer().expect_in_log(ERROR);
    let error = pipeline.fail(4, &WAIT).await;
    assert_has(&error, &["table public.t has stopped", ERROR]);
    let producer = pipeline.producer();
    assert_eq!(producer.count_in_log(event("table_read_started")), 1);
    let text = error + &producer.log().concat();
    assert!(!text.contains("0xe9") && !text.contains("secret"), "{text}");

    correct_values(&bed).await;
    pipeline.succeed(&["resync", "t", "--yes"]).await;
    pipeline.catch_up().await;
    let is_copied = "SELECT count(*) = 3001 FROM t WHERE note = 'corrected' OR fine ~ '^é+$'";
    assert!(bed.subscriber().await.holds(is_copied).await);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_binary_copy_stops() {
    check_copy("text").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_text_copy_stops() {
        check_copy("name").await;
    }

    #[tokio::test]
    async fn the_copy_of_an_export_stops_until_the_producer_is_restarted() {
        let bed = prepare("text").await;
        let mut config = bed.config();
        config
            .text("export", "topic_prefix", &bed.name)
            .text("export", "format", "json")
            .remove_section("subscriber");
        let mut pipeline = bed.set_up(&config).await;
        pipeline.spawn_producer().expect_in_log(ERROR);
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_in_log(ERROR);
        assert_has(&pipeline.fail(4, &WAIT).await, &["public.t", ERROR]);

        correct_values(&bed).await;
        pipeline.terminate_producer().await;
        pipeline.start_producer();
        eventually("the export continues", async || {
            pipeline.run(&WAIT).await.code == 0
        })
        .await;
        pipeline.terminate_with(exporter).await;
    }
}

//! `status` warns before the topic's retention reaches a reader, also one that is stopped. A
//! stream outlives its first records.

mod long {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use serde_json::Value;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::process::Process;
    use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};
    use walbraid_tests::wait::{PATIENCE, eventually, until};

    use crate::export::alone;

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

    /// Waits until the named readers have a warning, and the others of the three need no records.
    async fn await_warnings(pipeline: &Pipeline, names: &[&str]) {
        until(
            &format!("status warns of {names:?}"),
            PATIENCE,
            async || {
                let outcome = pipeline.succeed(&["status", "--json", "--verbose"]).await;
                let status = outcome.json();
                let readers = status["retention"]["readers"].as_array()?;
                let warnings = status["retention"]["warnings"].as_array()?;
                let is_expected = |reader: &Value| {
                    let ratio = reader["used_ratio"].as_f64();
                    if names.iter().any(|name| reader["name"] == *name) {
                        ratio >= Some(0.6)
                    } else {
                        ratio == Some(0.0)
                    }
                };
                let is_complete = readers.len() == 3 && warnings.len() == names.len();
                (is_complete && readers.iter().all(is_expected)).then_some(())
            },
        )
        .await;
    }

    async fn await_metric(pipeline: &Pipeline, reader: &str) {
        let page = Process::start(&pipeline.config, &["status", "--listen", "127.0.0.1:0"]);
        page.await_event("status_page_served").await;
        let log = page.log().join("\n");
        let rest = log.split_once("served at http://").unwrap().1;
        let address = rest.split(['/', ' ', '\n']).next().unwrap();
        let label = format!("reader=\"{reader}\"}} ");
        until(
            "the metric reaches the alert's limit",
            PATIENCE,
            async || {
                let mut socket = TcpStream::connect(address).ok()?;
                let mut text = String::new();
                socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
                socket.read_to_string(&mut text).ok()?;
                let (series, value) = text.lines().find_map(|line| line.split_once(&label))?;
                assert!(series.starts_with("walbraid_stream_retention_used_ratio{"));
                (value.parse::<f64>().ok()? >= 0.6).then_some(())
            },
        )
        .await;
        page.terminate().await;
    }

    #[tokio::test]
    async fn the_slot_and_the_rules_are_known_after_the_claim_has_expired() {
        for lanes in [1, 2] {
            let bed = Bed::bare_with(TABLE).await;
            let mut config = bed.config();
            config.set("kafka", "partitions", lanes);
            let mut pipeline = bed.pipeline_with(&config).await;
            let publisher = bed.publisher().await;
            publisher.run("INSERT INTO t VALUES (0)").await;
            pipeline.catch_up().await;
            // Every lane gets a heartbeat after a TRUNCATE.
            for _ in 0..70 {
                publisher.run("TRUNCATE t").await;
            }
            pipeline.catch_up().await;
            pipeline.kill_producer().await;
            publisher.until_free(&bed.name).await;
            let starts = Vec::from_iter((0..lanes).map(|_| 3));
            bed.topic.delete_before_each(&starts).await;

            let slot = &bed.name;
            let twin = format!("{slot}_twin");
            let copy = format!("SELECT pg_copy_logical_replication_slot('{slot}', '{twin}')");
            publisher.run(&copy).await;
            bed.write(config.text("publisher", "slot", &twin), "walbraid");
            let refusal = pipeline.fail(2, &["produce"]).await;
            assert!(refusal.contains("was written from slot"), "{refusal}");
            publisher.until_free(&twin).await;
            let removal = format!("SELECT pg_drop_replication_slot('{twin}')");
            publisher.run(&removal).await;

            if lanes > 1 {
                config.text("lanes", "key", "id");
            }
            bed.write(config.text("publisher", "slot", slot), "walbraid");
            pipeline.spawn_producer().expect(&[CARRYING, SLOT_IN_USE]);
            publisher.run("INSERT INTO t VALUES (1)").await;
            pipeline.finish_equal(&bed).await;
        }
    }

    /// A reverse stream that nobody has started is in this state.
    #[tokio::test]
    async fn a_stream_starts_after_its_first_records_have_expired() {
        for lanes in [1, 2] {
            let bed = Bed::bare_with(TABLE).await;
            let mut config = bed.config();
            config.set("kafka", "partitions", lanes);
            let mut pipeline = bed.set_up(&config).await;
            let starts = Vec::from_iter((0..lanes).map(|_| 1));
            bed.topic.delete_before_each(&starts).await;
            bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
            pipeline.start();
            pipeline.finish_equal(&bed).await;
        }
    }

    #[tokio::test]
    async fn an_expired_stream_without_a_subscriber_restarts_by_its_hint() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        let wait = ["wait", "--timeout", "55"];
        pipeline.start_producer();
        let exporter = Process::start(&pipeline.config, &["export"]);
        pipeline.succeed(&wait).await;
        pipeline.terminate_with(exporter).await;
        publisher.until_free(&bed.name).await;
        publisher.run("INSERT INTO t VALUES (3)").await;
        let slot = &bed.name;
        let advance = format!("SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())");
        publisher.run(&advance).await;
        let stale = pipeline.fail(32, &["setup"]).await;
        assert!(stale.contains("empty the topic"), "{stale}");

        bed.topic.empty(0).await;
        publisher.run("INSERT INTO t VALUES (2)").await;
        let refusal = pipeline.fail(34, &["produce"]).await;
        assert!(refusal.contains("walbraid setup"), "{refusal}");

        pipeline.succeed(&["setup"]).await;
        pipeline.start_producer();
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_event("export_incomplete");
        let report = pipeline.succeed(&wait).await.stderr;
        assert!(report.contains("the export was reset"), "{report}");
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn retention_threatens_only_the_stopped_readers_that_have_a_backlog() {
        let bed = Bed::new().await.bare();
        let other = Bed::new().await.bare();
        bed.both(TABLE).await;
        other.run_on_subscriber(TABLE).await;
        let mut config = bed.config();
        // The heartbeats keep the only segment new, so Kafka deletes nothing.
        config.set("producer", "heartbeat_idle_interval_ms", 1_000);
        config.text("export", "topic_prefix", &bed.name);
        let mut first = bed.pipeline_with(&config).await;
        let exporter = Process::start(&first.config, &["export"]);
        first.catch_up().await;
        let mut config = other.config();
        config
            .text("publisher", "url", &bed.publisher_url)
            .text("publisher", "slot", &bed.name)
            .text("kafka", "topic", &bed.topic.name);
        let mut second = other.not_set_up(&config);
        second.run(&["setup"]).await.expect(0);
        second.start_consumer();
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        first.catch_up().await;
        second.catch_up().await;
        let check = first.run(&["check"]).await.expect(0).stdout;
        let note = check.lines().find(|line| line.contains("records forever"));
        assert!(note.is_some_and(|line| line.contains("roughly")), "{check}");

        let own = format!("subscriber walbraid.{}", bed.name);
        let further = format!("subscriber walbraid.{}", other.name);
        let export = format!("export {}", bed.name);
        bed.topic.configure("retention.ms", "20000").await;
        await_warnings(&first, &[]).await;
        second.terminate_consumer().await;
        publisher.run("INSERT INTO t VALUES (2)").await;
        first.catch_up().await;
        exporter.terminate().await;
        first.terminate_consumer().await;
        await_warnings(&first, &[&further]).await;

        publisher.run("INSERT INTO t VALUES (3)").await;
        await_warnings(&first, &[&own, &further, &export]).await;
        await_metric(&first, &own).await;
        bed.topic
            .delete_group(&format!("walbraid.{}", other.name))
            .await;
        await_warnings(&first, &[&own, &further, &export]).await;

        // This also resets retention.ms to the broker's default.
        bed.topic.configure("retention.bytes", "100").await;
        eventually("status names the size limit", async || {
            let text = first.run(&["status", "--verbose"]).await.expect(0).stdout;
            text.contains("topic's retention.bytes")
        })
        .await;
        first.start_consumer();
        await_warnings(&first, &[&further, &export]).await;
        first.terminate().await;
    }
}

//! A broker's quota, retention and compression slow a stream down, or are named.

mod long {
    use std::time::Duration;

    use rdkafka::Message;
    use serde_json::Value;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::log::event;
    use walbraid_tests::process::{Process, peak_resident_bytes};
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::soak;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::topic::Topic;
    use walbraid_tests::trouble::{ACKNOWLEDGEMENT, CARRYING};
    use walbraid_tests::wait::{PATIENCE, eventually, moment, until};

    use super::super::{
        CommittedReader, TABLE, alone, events, read_more, start, status, topic, wait,
        with_subscriber,
    };

    const QUOTA_BYTES_PER_SECOND: u32 = 256 << 10;
    const LONG_WAIT: [&str; 3] = ["wait", "--timeout", "300"];

    /// Inserts rows of 10 kB that lz4 cannot compress.
    async fn insert_random(bed: &Bed, first: u32, last: u32) {
        let insert = format!(
            "INSERT INTO t SELECT id, string_agg(md5(id || ' ' || n), '')
             FROM generate_series({first}, {last}) id, generate_series(1, 320) n GROUP BY id"
        );
        bed.run_on_publisher(&insert).await;
    }

    fn side_topic(bed: &Bed, suffix: &str) -> Topic {
        let mut side = bed.topic.clone();
        side.name += suffix;
        side
    }

    /// Waits until the control topic has `count` messages of a type.
    async fn await_messages(bed: &Bed, kind: &str, count: usize) {
        let control = side_topic(bed, ".control");
        until("the control messages are written", PATIENCE, async || {
            let records = control.records().await;
            let parsed = (records.iter())
                .filter_map(|one| serde_json::from_slice::<Value>(one.payload()?).ok());
            (parsed.filter(|one| one["type"] == kind).count() >= count).then_some(())
        })
        .await;
    }

    async fn await_capacity_warning(pipeline: &Pipeline) {
        eventually("check names the retention", async || {
            let checked = pipeline.run(&["check"]).await;
            checked.stdout.contains("retention.bytes")
        })
        .await;
    }

    #[tokio::test]
    async fn an_export_finishes_under_a_quota_and_names_it() {
        let bed = Bed::new().await.bare();
        let kafka = SecuredKafka::start(1).await;
        bed.run_on_publisher(TABLE).await;
        insert_random(&bed, 1, 300).await;
        let mut config = alone(&bed);
        kafka.configure(&mut config, "admin");
        let mut pipeline = bed.produce_with(&config).await;
        // Only the exporter has the quota, so that the producer does not set its pace.
        for prefix in [&bed.name, &bed.topic.name] {
            kafka.allow_prefix("alice", prefix, &["ALL"]).await;
        }
        kafka
            .set_quota("alice", "producer_byte_rate", QUOTA_BYTES_PER_SECOND)
            .await;
        kafka.configure(&mut config, "alice");
        let exporter = Process::start(&bed.write(&config, "alice"), &["export"]);
        wait(&pipeline).await;

        // The smaller number takes 30 s, which is three times the timeout of a request.
        let rows = soak::count(1_100, 2_300);
        insert_random(&bed, 301, rows).await;
        exporter.await_event("export_throttled").await;
        // `status` gives up on a broker that a busy machine slows down.
        until("status gives the throttled time", PATIENCE, async || {
            pipeline.run(&["status", "--json"]).await.json()["export"]["throttle_ms"].as_u64()
        })
        .await;
        eventually("status names the throttling", async || {
            let text = pipeline.run(&["status"]).await.stdout;
            text.contains("Kafka throttles")
        })
        .await;
        pipeline.succeed(&LONG_WAIT).await;
        let mut table = topic(&bed, "t");
        kafka.service.address("plain").clone_into(&mut table.kafka);
        let events = read_more(&CommittedReader::open(&table), Vec::new()).await;
        assert_eq!(events.len(), rows as usize);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_quota_only_slows_the_producer_and_its_copies() {
        let bed = Bed::new().await.bare();
        let kafka = SecuredKafka::start(1).await;
        bed.both(TABLE).await;
        // The smaller number takes twice the timeout of a request.
        let rows = soak::count(500, 1_000);
        insert_random(&bed, 1, rows).await;
        let mut config = bed.config();
        kafka.configure(config.text("snapshot", "mode", "initial"), "admin");
        kafka
            .set_quota("admin", "producer_byte_rate", QUOTA_BYTES_PER_SECOND)
            .await;
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.producer().expect(&[ACKNOWLEDGEMENT, CARRYING]);
        pipeline.succeed(&LONG_WAIT).await;
        insert_random(&bed, rows + 1, 2 * rows).await;
        pipeline.succeed(&LONG_WAIT).await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_chunk_that_is_committed_in_parts_is_continued_after_a_kill() {
        const ROWS: usize = 100_000;
        let bed = Bed::new().await.bare();
        let rows = format!("{TABLE}; INSERT INTO t SELECT generate_series(1, {ROWS}), ''");
        bed.run_on_publisher(&rows).await;
        let mut config = alone(&bed);
        config.set("export", "transaction_timeout_ms", 4_000);
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start(&pipeline, "export");
        exporter.expect_event("retry_started");
        let table = topic(&bed, "t");
        eventually("the table has a topic", async || table.exists().await).await;
        let reader = CommittedReader::open(&table);
        // The exporter is paused most of the time, which makes its only chunk slow.
        exporter.pause();
        eventually("rows are committed", async || {
            status(&pipeline).await;
            exporter.resume();
            moment(Duration::from_millis(100)).await;
            exporter.pause();
            reader.find_stable_offset() > 0
        })
        .await;
        exporter.kill().await;
        let exporter = start(&pipeline, "export");
        pipeline.succeed(&LONG_WAIT).await;
        let mut events = events(&bed, "t").await;
        assert_eq!(events.len(), ROWS);
        events.sort();
        events.dedup();
        assert_eq!(events.len(), ROWS);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn an_export_stops_after_two_expired_copies_until_it_is_restarted() {
        let bed = Bed::new().await.bare();
        bed.run_on_publisher(TABLE).await;
        insert_random(&bed, 1, 40).await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        let snapshot = side_topic(&bed, ".snapshot");
        snapshot.configure("retention.bytes", "1000").await;
        await_capacity_warning(&pipeline).await;
        // An open transaction keeps each copy from starting until the exporter is paused.
        let blocker = bed.publisher().await;
        blocker.run("BEGIN; SELECT pg_current_xact_id()").await;
        pipeline.start_producer();
        let mut exporter = start(&pipeline, "export");
        exporter
            .expect_event("export_copy_expired")
            .expect_event("retry_started");
        for copies in 1..=2 {
            await_messages(&bed, "request", copies).await;
            exporter.pause();
            blocker.run("COMMIT").await;
            await_messages(&bed, "finish", copies).await;
            // The broker applies the retention only every few minutes.
            snapshot.empty(0).await;
            blocker.run("BEGIN; SELECT pg_current_xact_id()").await;
            exporter.resume();
        }
        blocker.run("COMMIT").await;
        let stopped = until("the export stops", PATIENCE, async || {
            Some(status(&pipeline).await).filter(|status| status["state"] == "stopped")
        })
        .await;
        let hint = stopped["stop"]["hint"].as_str().unwrap();
        assert!(hint.contains("retention.bytes"), "{hint}");
        assert_eq!(exporter.count_in_log(event("export_copy_expired")), 2);
        pipeline.exit_with(4, &["status", "--check"]).await;

        snapshot.configure("retention.bytes", "-1").await;
        exporter.terminate().await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        let mut events = events(&bed, "t").await;
        events.sort();
        events.dedup();
        assert_eq!(events.len(), 40);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_subscribers_copy_stops_after_it_has_expired_twice_until_a_restart() {
        let bed = Bed::bare_with(TABLE).await;
        insert_random(&bed, 1, 10).await;
        let mut config = bed.config();
        config
            .text("snapshot", "mode", "initial")
            .set("kafka", "session.timeout.ms", 30_000);
        let mut pipeline = bed.set_up(&config).await;
        let snapshot = side_topic(&bed, ".snapshot");
        snapshot.configure("retention.bytes", "1000").await;
        await_capacity_warning(&pipeline).await;
        pipeline
            .spawn_consumer()
            .expect_in_log(event("table_copy_failed").with("expired"));
        for copies in 1..=2 {
            await_messages(&bed, "request", copies).await;
            pipeline.consumer().pause();
            let producer = start(&pipeline, "produce");
            await_messages(&bed, "finish", copies).await;
            producer.terminate().await;
            snapshot.empty(0).await;
            pipeline.consumer().resume();
        }
        let stopped = event("table_copy_failed").with("two copies");
        pipeline.consumer().wait_for_log(stopped).await;
        pipeline.start_producer();
        let waited = pipeline.run(&["wait", "--timeout", "55"]).await.stderr;
        waited.assert_has(&["has stopped", "retention.bytes"]);
        pipeline.exit_with(4, &["status", "--strict"]).await;

        snapshot.configure("retention.bytes", "-1").await;
        pipeline.terminate().await;
        pipeline.start();
        wait(&pipeline).await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    /// Each reader finds 240 MB of chunks and 240 MB of changes, in less than 256 KiB each.
    #[tokio::test]
    async fn topics_with_their_own_zstd_are_read_in_bounded_memory() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        bed.both(TABLE).await;
        publisher
            .run(
                "INSERT INTO t VALUES (1, repeat('x', 800000));
                 INSERT INTO t SELECT n, v FROM t, generate_series(2, 300) n",
            )
            .await;
        let mut config = with_subscriber(&bed);
        config.text("snapshot", "mode", "initial").set(
            "export",
            "exclude_columns",
            r#"["public.t.v"]"#,
        );
        let mut pipeline = bed.set_up(&config).await;
        for suffix in ["", ".snapshot"] {
            side_topic(&bed, suffix)
                .configure("compression.type", "zstd")
                .await;
        }
        let consumer = start(&pipeline, "consume");
        await_messages(&bed, "request", 1).await;
        consumer.terminate().await;
        pipeline.start_producer();
        await_messages(&bed, "finish", 1).await;
        read_in_bounded_memory(&pipeline).await;

        publisher
            .run("INSERT INTO t SELECT id + 300, v FROM t")
            .await;
        let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
        bed.until_confirmed(&end).await;
        read_in_bounded_memory(&pipeline).await;
        let count = "SELECT count(*) FROM t WHERE v = repeat('x', 800000)";
        assert_eq!(bed.subscriber().await.value(count).await, "600");
        assert_eq!(events(&bed, "t").await.len(), 600);
        pipeline.terminate().await;
    }

    async fn read_in_bounded_memory(pipeline: &Pipeline) {
        let readers = ["consume", "export"].map(|command| (command, start(pipeline, command)));
        pipeline.succeed(&LONG_WAIT).await;
        for (command, process) in readers {
            let bytes = peak_resident_bytes(process.pid()).unwrap();
            assert!(bytes < 200_000_000, "{command} used {bytes} bytes");
            process.terminate().await;
        }
    }
}

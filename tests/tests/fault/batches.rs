//! Large batches, and the settings that matter if Kafka is far away.

mod long {
    use std::time::Duration;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::process::{Process, peak_resident_bytes};
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::trouble::{ACKNOWLEDGEMENT, CARRYING, GROUP, LOG};
    use walbraid_tests::wait::eventually;

    /// About 9 MB, which lz4 cannot compress.
    const INSERT_NOISE: &str = "
        INSERT INTO t (v)
        SELECT (SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 20000))
        FROM generate_series(1, 14)";

    const DIGEST: &str =
        "SELECT coalesce(md5(string_agg(id || md5(v), '' ORDER BY id)), '') FROM t";

    /// The size of the largest batch in the broker's first segment file.
    fn find_largest_batch(bed: &Bed) -> usize {
        let folder = bed.stack.tls_directory().with_file_name("home/kafka");
        let segment = folder.join(format!("{}-0/{:020}.log", bed.topic.name, 0));
        let (log, mut at, mut largest) = (std::fs::read(segment).unwrap(), 0, 0);
        while let Some(length) = log.get(at + 8..at + 12) {
            let bytes = 12 + u32::from_be_bytes(length.try_into().unwrap()) as usize;
            (at, largest) = (at + bytes, largest.max(bytes));
        }
        largest
    }

    #[tokio::test]
    async fn large_batches_are_read_and_shrink_with_the_limit_of_the_topic() {
        // Only a stack with its own broker has that broker's files.
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .unwatched("the consumer starts after the last write");
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v text)")
            .await;
        let mut pipeline = bed.not_set_up(bed.config().set("kafka", "linger.ms", 500));
        let mut setup = Process::start(&pipeline.config, &["setup"]);
        setup.expect_in_log(" WARN ");
        assert_eq!(setup.end().await, 0);
        pipeline.spawn_producer().expect(&[CARRYING]);
        let publisher = bed.publisher().await;
        let write = async || {
            publisher.run(INSERT_NOISE).await;
            let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
            bed.until_confirmed(&end).await;
        };
        eventually("a batch is large", async || {
            write().await;
            find_largest_batch(&bed) > 3_000_000
        })
        .await;
        // Every record still fits. The broker may learn of the limit a moment later.
        bed.topic.configure("max.message.bytes", "1048588").await;
        eventually("a batch is refused", async || {
            write().await;
            pipeline.producer().has_told(CARRYING)
        })
        .await;
        pipeline.producer().recovers(CARRYING, 1..=1).await;

        pipeline.start_consumer();
        let subscriber = bed.subscriber().await;
        let expected = publisher.value(DIGEST).await;
        eventually("all rows have arrived", async || {
            subscriber.value(DIGEST).await == expected
        })
        .await;
        for pid in [pipeline.producer().pid(), pipeline.consumer().pid()] {
            let bytes = peak_resident_bytes(pid).unwrap();
            assert!(bytes < 200_000 * 1024, "a process used {bytes} bytes");
        }
        pipeline.terminate().await;
    }

    /// The link carries a record within the request timeout, but not a large batch.
    #[tokio::test]
    async fn both_processes_get_past_large_batches_on_a_slow_link() {
        let bed = Bed::new().await.unwatched("one transaction is replicated");
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v text)")
            .await;
        let mut config = bed.config();
        let mut pipeline = bed.set_up(&config).await;
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        proxy.limit_rate(1_200_000);
        config
            .text("kafka", "bootstrap.servers", &proxy.address())
            .set("kafka", "socket.timeout.ms", 1_200);
        bed.write(&config, "walbraid");
        pipeline.start_producer();
        pipeline.producer().expect(&[CARRYING, ACKNOWLEDGEMENT]);
        pipeline.spawn_consumer().expect(&[LOG, GROUP]);
        let publisher = bed.publisher().await;
        publisher.run(INSERT_NOISE).await;

        let shrunk = event("retry_started").with("limited to 900000 bytes");
        pipeline.producer().wait_for_log(shrunk).await;
        // The proxy has delivered the batch that timed out, so the consumer must fetch it.
        let extended = event("fetch_timeout_extended");
        pipeline.consumer().wait_for_log(extended).await;
        let (subscriber, expected) = (bed.subscriber().await, publisher.value(DIGEST).await);
        eventually("all rows have arrived", async || {
            subscriber.value(DIGEST).await == expected
        })
        .await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn check_names_the_settings_that_limit_a_distant_broker() {
        let bed = Bed::new().await.unwatched("nothing is replicated");
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        bed.topic.create(1).await;
        let mut config = bed.config();
        let pipeline = bed.run_setup(&config).await;
        let check = async || {
            let outcome = pipeline.succeed(&["check"]).await;
            outcome.stdout + outcome.stderr.as_str()
        };
        let near = check().await;
        assert!(!near.contains(" ms away"), "{near}");

        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        proxy.pass(Duration::from_millis(10));
        config.text("kafka", "bootstrap.servers", &proxy.address());
        bed.write(&config, "walbraid");
        let far = check().await;
        far.assert_has(&["socket.receive.buffer.bytes = 102400", "limits batches to"]);
    }
}

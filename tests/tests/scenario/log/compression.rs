//! The topic is compressed by default, and reading it needs bounded memory.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::process::peak_resident_bytes;
    use walbraid_tests::proxy::Proxy;

    /// Uncompressed, the backlog is 320 MB. It compresses by more than 200 to 1.
    #[tokio::test]
    async fn a_highly_compressible_backlog_is_read_in_bounded_memory() {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v text)").await;
        let mut pipeline = bed.set_up(&bed.config()).await;
        let publisher = bed.publisher().await;
        publisher
            .run(
                "INSERT INTO t VALUES (1, repeat('x', 800000));
                 INSERT INTO t SELECT n, v FROM t, generate_series(2, 400) n",
            )
            .await;
        let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
        pipeline.start_producer();
        bed.until_confirmed(&end).await;
        pipeline.start_consumer();
        pipeline.catch_up().await;

        let bytes = peak_resident_bytes(pipeline.consumer().pid()).unwrap();
        assert!(bytes < 200_000 * 1024, "the consumer used {bytes} bytes");
        let count = "SELECT count(*) FROM t WHERE v = repeat('x', 800000)";
        assert_eq!(bed.subscriber().await.value(count).await, "400");
        pipeline.terminate().await;
    }

    /// Random values, then 320 MB of repetitive ones, then random ones again.
    async fn read_at_a_distance(bed: Bed, partitions: u32) {
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v text)")
            .await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", partitions)
            .set("kafka", "batch.num.messages", 2)
            .text("lanes", "key", "id")
            .set("consumer", "memory_bytes", 16 << 20);
        let mut pipeline = bed.produce_with(&config).await;
        let publisher = bed.publisher().await;
        let random =
            "(SELECT string_agg(gen_random_uuid()::text, '') FROM generate_series(1, 200))";
        for (rows, value) in [(800, random), (400, "repeat('x', 800000)"), (800, random)] {
            let insert = format!(
                "DO $$ BEGIN FOR n IN 1..{rows} LOOP
                     INSERT INTO t (v) VALUES ({value}); COMMIT;
                 END LOOP; END $$"
            );
            publisher.run(&insert).await;
        }
        let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
        bed.until_confirmed(&end).await;

        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        proxy.pass(std::time::Duration::from_millis(50));
        config.text("kafka", "bootstrap.servers", &proxy.address());
        bed.write(&config, "walbraid");
        pipeline.start_consumer();
        pipeline.succeed(&["wait", "--timeout", "300"]).await;

        assert!(pipeline.consumer().count_in_log(event("fetch_widened")) >= 2);
        let bytes = peak_resident_bytes(pipeline.consumer().pid()).unwrap();
        assert!(bytes < 200_000 * 1024, "the consumer used {bytes} bytes");
        let digest = "SELECT md5(string_agg(id || md5(v), '' ORDER BY id)) FROM t";
        let expected = publisher.value(digest).await;
        assert_eq!(bed.subscriber().await.value(digest).await, expected);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_distant_consumer_fetches_more_only_while_records_compress_little() {
        read_at_a_distance(Bed::new().await.bare(), 1).await;
    }

    #[tokio::test]
    async fn distant_merged_lanes_fetch_more_only_while_records_compress_little() {
        read_at_a_distance(Bed::new().await, 3).await;
    }
}

//! The topic is compressed by default, and reading it needs bounded memory.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::process::peak_resident_bytes;

    /// Uncompressed, the backlog is 320 MB. It compresses by more than 200 to 1.
    #[tokio::test]
    async fn a_highly_compressible_backlog_is_read_in_bounded_memory() {
        let bed = Bed::new().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
            .await;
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
}

//! Servers crash while a table is being copied.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::stack::{Server, Stack};

    #[tokio::test]
    async fn copies_survive_a_crash_of_each_server() {
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .unwatched("a table that is being copied is not a prefix");
        bed.both("CREATE TABLE t (n int, v text)").await;
        let fill = "INSERT INTO t SELECT i, repeat('x', 1000) FROM generate_series(1, 6000) i";
        bed.run_on_publisher(fill).await;
        let mut config = bed.config();
        config.text("snapshot", "mode", "initial").set(
            "snapshot",
            "max_bytes_per_second",
            1_500_000,
        );
        let mut pipeline = bed.pipeline_with(&config).await;
        // Which operations fail and are retried depends on the moment of the crash.
        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        for (round, server) in [Server::Subscriber, Server::Publisher, Server::Kafka]
            .into_iter()
            .enumerate()
        {
            if round > 0 {
                pipeline.succeed(&["resync", "public.t", "--yes"]).await;
            }
            let subscriber = bed.subscriber().await;
            subscriber
                .await_true("SELECT rows > 0 FROM walbraid.table_sync")
                .await;
            bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
            bed.stack.kill(server).await;
            bed.stack.start(server).await;
            bed.run_on_publisher("INSERT INTO t VALUES (2)").await;
            pipeline.catch_up_equal(&bed).await;
        }
    }
}

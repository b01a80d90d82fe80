//! Retention removes records of the main topic, which the readers may or may not need.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;

    use crate::export::{TABLE, alone, events, read_marks, start, wait, with_subscriber};
    use crate::promote::await_topic;

    #[tokio::test]
    async fn an_idle_lane_outlives_its_options_and_an_exporter_waits_on_an_expired_topic() {
        let bed = Bed::bare_with(TABLE).await;
        let publisher = bed.publisher().await;
        let mut config = with_subscriber(&bed);
        config
            .set("kafka", "partitions", 2)
            .text("lanes", "key", "id");
        let mut pipeline = bed.pipeline_with(&config).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        for id in 1..=8 {
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
        }
        wait(&pipeline).await;
        pipeline.terminate_producer().await;
        bed.write(config.set("kafka", "partitions", 3), "walbraid");
        pipeline.start_producer();
        publisher.run("INSERT INTO t VALUES (9)").await;
        wait(&pipeline).await;
        pipeline.terminate_producer().await;
        publisher.until_free(&bed.name).await;
        let confirmed = "SELECT confirmed_flush_lsn FROM pg_replication_slots
            WHERE database = current_database()";
        let lsn = publisher.value(confirmed).await;
        pipeline
            .succeed(&["wait", "--lsn", &lsn, "--timeout", "55"])
            .await;
        pipeline.terminate_with(exporter).await;
        for lane in 0..3 {
            bed.topic.empty(lane).await;
        }

        let exporter = start(&pipeline, "export");
        exporter
            .wait_for_log(event("retry_started").with("waiting for the producer"))
            .await;
        pipeline.start();
        publisher.run("INSERT INTO t VALUES (10)").await;
        wait(&pipeline).await;
        bed.assert_equal().await;
        assert_eq!(events(&bed, "t").await.len(), 10);
        assert!(read_marks(&pipeline).await.is_empty());
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn readers_stop_if_a_lane_that_they_have_never_seen_has_lost_transactions() {
        let bed = Bed::bare_with(TABLE).await;
        let publisher = bed.publisher().await;
        let mut config = with_subscriber(&bed);
        config
            .set("kafka", "partitions", 2)
            .text("lanes", "key", "id");
        let mut pipeline = bed.pipeline_with(&config).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        pipeline.terminate_with(exporter).await;
        // Only the third lane gets a transaction.
        let mut ends = Vec::new();
        for (lanes, sql) in [
            (3, "INSERT INTO t VALUES (2)"),
            (4, "CREATE TEMP TABLE u ()"),
        ] {
            ends = bed.topic.list_end_offsets(lanes - 1).await;
            bed.write(config.set("kafka", "partitions", lanes), "walbraid");
            pipeline.spawn_producer().await_event("lanes_claimed").await;
            publisher.run(sql).await;
            await_topic(&bed).await;
            pipeline.terminate().await;
        }
        bed.topic.delete_before_each(&ends).await;
        for command in ["export", "consume"] {
            pipeline.exit_with(34, &[command]).await;
        }
    }

    #[tokio::test]
    async fn a_running_exporter_stops_if_its_next_records_are_deleted() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        let mut config = alone(&bed);
        // Losing its place in the group would restart the exporter's session too.
        config.set("kafka", "session.timeout.ms", 60_000);
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.expect_event("retry_started").pause();
        let mut end = 0;
        for id in 0..3 {
            end = bed.topic.written(1).await;
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
            await_topic(&bed).await;
        }
        bed.topic.delete_before(end).await;
        exporter.resume();
        assert!(exporter.stops(34).await.contains("export --reset"));
        pipeline.terminate().await;
    }
}

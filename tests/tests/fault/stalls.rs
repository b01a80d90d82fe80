//! Committed work that waits for a stage is reported, and an idle stream stays quiet.

mod long {
    use std::time::Duration;

    use serde_json::Value;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::process::{Process, await_route};
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::{PATIENCE, eventually, moment, until};

    /// Waits until the stage is more than 5 s behind and fails `--strict`, and returns the report.
    async fn await_lag(pipeline: &Pipeline, stage: &str) -> Value {
        until(stage, PATIENCE, async || {
            let arguments = ["status", "--json", "--strict", "--max-lag=5"];
            let outcome = pipeline.run(&arguments).await;
            let report: Value = serde_json::from_str(&outcome.stdout).unwrap();
            (report["stage_lag_ms"][stage].as_u64()? > 5_000).then(|| {
                outcome.expect(4);
                report
            })
        })
        .await
    }

    #[tokio::test]
    async fn a_stalled_walsender_is_reported_although_sequence_values_are_written() {
        const SETTING: &str = "synchronized_standby_slots";
        let bed = Bed::on(Stack::exclusive().await).await.watched();
        bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
        let mut config = bed.config();
        config
            .set("publisher", "failover", true)
            .text("metrics", "listen", "127.0.0.1:0");
        let mut pipeline = bed.pipeline_with(&config).await;
        let producer = pipeline.producer();
        producer.expect_in_log("absent");
        producer.expect_in_log(SETTING).wait_for_log(SETTING).await;
        let publisher = bed.publisher().await;
        let slot = "SELECT pg_create_physical_replication_slot('absent')";
        publisher.run(slot).await;
        pipeline.catch_up().await;
        // The producer reports a watermark once it has passed its first sample.
        let has_watermark = "SELECT EXISTS (SELECT FROM pg_locks
                             WHERE locktype = 'advisory' AND objid::int8 > 1700000000)";
        publisher.await_true(has_watermark).await;
        let set = format!("ALTER SYSTEM SET {SETTING} = absent");
        publisher.run(&set).await;
        publisher.run("SELECT pg_reload_conf()").await;

        eventually("the metric shows the lag", async || {
            publisher.run("INSERT INTO t DEFAULT VALUES").await;
            let text = await_route(pipeline.producer(), "/metrics", 200).await;
            let (_, rest) = text.split_once("\nwalbraid_producer_lag_seconds{").unwrap();
            let seconds = rest.split_whitespace().nth(1).unwrap();
            seconds.parse::<u64>().unwrap() >= 6
        })
        .await;
        let report = await_lag(&pipeline, "producer").await;
        let problem = report["problems"][0].as_str().unwrap();
        assert!(problem.contains("standby slot \"absent\""), "{report}");
        assert!(
            report["lanes"][0]["lag_ms"].as_u64() > Some(5_000),
            "{report}"
        );

        publisher
            .run(&format!("ALTER SYSTEM RESET {SETTING}"))
            .await;
        publisher.run("SELECT pg_reload_conf()").await;
        pipeline.catch_up().await;
        pipeline.succeed(&["status", "--strict"]).await;
        bed.assert_equal().await;
        pipeline.terminate().await;
        publisher
            .run("SELECT pg_drop_replication_slot('absent')")
            .await;
    }

    #[tokio::test]
    async fn frozen_readers_fall_behind_and_their_standbys_are_ready() {
        let bed = Bed::new().await.watched();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = bed.config();
        config
            .text("export", "topic_prefix", &bed.name)
            .set("kafka", "session.timeout.ms", 60_000)
            .text("metrics", "listen", "127.0.0.1:0");
        let mut pipeline = bed.pipeline_with(&config).await;
        let exporter = Process::start(&pipeline.config, &["export"]);
        pipeline.catch_up().await;
        await_route(pipeline.producer(), "/ready", 200).await;
        await_route(pipeline.consumer(), "/ready", 200).await;
        await_route(&exporter, "/ready", 200).await;

        pipeline.consumer().pause();
        exporter.pause();
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
        await_lag(&pipeline, "consumer").await;
        let problems = await_lag(&pipeline, "export").await["problems"].to_string();
        assert!(problems.contains("the export is "), "{problems}");
        pipeline.consumer().resume();
        exporter.resume();
        pipeline.catch_up().await;

        let start = |command| Process::start(&pipeline.config, &[command]);
        let mut standbys = ["produce", "consume", "export"].map(start);
        standbys[0].expect_event("slot_in_use");
        for standby in &standbys {
            await_route(standby, "/ready", 200).await;
        }
        for standby in standbys {
            standby.terminate().await;
        }
        exporter.terminate().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_idle_stream_on_a_busy_server_writes_little_and_stays_healthy() {
        let bed = Bed::new().await.unwatched("the stream must be idle");
        bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
        let mut config = bed.config();
        config.set("kafka", "partitions", 4);
        let mut pipeline = bed.pipeline_with(&config).await;
        let publisher = bed.publisher().await;
        pipeline.catch_up().await;
        let write_wal = async |seconds: u32| {
            for _ in 0..4 * seconds {
                publisher.run("SELECT pg_current_xact_id()").await;
                moment(Duration::from_millis(250)).await;
            }
        };
        write_wal(5).await;
        let before = bed.topic.written(4).await;
        write_wal(8).await;
        pipeline.succeed(&["status", "--strict"]).await;
        // One heartbeat a second would add 32 records.
        let added = bed.topic.written(4).await - before;
        assert!(added <= 8, "the idle stream wrote {added} records");
        pipeline.terminate().await;
    }
}

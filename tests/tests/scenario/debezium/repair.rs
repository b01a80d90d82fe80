//! Repairs under Debezium's JDBC sink and in compacted topics, with nothing emptied by hand.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::connect::ConnectorConfig;
    use walbraid_tests::process::Process;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::topic::Topic;
    use walbraid_tests::wait::eventually;

    use crate::debezium::long::{await_equal_sink, configure_export, share_worker};
    use crate::debezium::topics::EventTopics;
    use crate::export::reader::assert_adds_up;

    const TABLES: &str = "
        CREATE TABLE accounts (id int PRIMARY KEY, name text NOT NULL, credit numeric(8, 2));
        CREATE TABLE visits (LIKE accounts INCLUDING ALL) PARTITION BY RANGE (id);
        CREATE TABLE old_visits PARTITION OF visits FOR VALUES FROM (1) TO (41);
        CREATE TABLE new_visits PARTITION OF visits DEFAULT";

    #[tokio::test]
    async fn a_sink_ends_equal_after_a_lost_slot_a_truncate_and_a_dropped_partition() {
        let bed = Bed::new().await.bare();
        let topics = EventTopics::new(&bed, &bed.name);
        let publisher = bed.publisher().await;
        bed.both(TABLES).await;
        let fill = format!(
            "ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root);
             INSERT INTO accounts SELECT n, n, n FROM generate_series(1, 100) n;
             INSERT INTO visits TABLE accounts"
        );
        publisher.run(&fill).await;
        for table in ["accounts", "visits"] {
            let topic = Topic {
                kafka: bed.topic.kafka.clone(),
                name: format!("{}.public.{table}", bed.name),
            };
            topic.create_compacted(3).await;
        }
        let pipeline = bed.set_up(&configure_export(&bed, "avro")).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.catch_up().await;
        let worker = share_worker(&bed).await;
        let sink = ConnectorConfig::sink(&bed.subscriber_url, &bed.name);
        worker.create_connector(&bed.name, &sink).await;
        await_equal_sink(&bed, &worker).await;

        process.terminate().await;
        publisher.until_free(&bed.name).await;
        publisher
            .run(&format!("SELECT pg_drop_replication_slot('{}')", bed.name))
            .await;
        publisher
            .run("DELETE FROM accounts WHERE id % 10 = 0")
            .await;
        let report = pipeline.run(&["status"]).await.stdout;
        report.assert_has(&[" teardown\""]);
        report.assert_lacks(&["resync"]);
        pipeline.succeed(&["teardown", "--yes"]).await;
        pipeline.succeed(&["setup"]).await;
        let mut process = Process::start(&pipeline.config, &["run"]);
        process.expect_event("export_incomplete");
        for sql in [
            "UPDATE accounts SET name = 'renamed' WHERE id = 1",
            "TRUNCATE accounts; INSERT INTO accounts VALUES (2, 'back'), (101, 'new')",
            "DROP TABLE old_visits",
        ] {
            publisher.run(sql).await;
            pipeline.catch_up().await;
            assert_ne!(pipeline.run(&["status", "--strict"]).await.code, 0, "{sql}");
            pipeline.succeed(&["export", "--again", "*"]).await;
            pipeline.catch_up().await;
            pipeline.succeed(&["status", "--strict"]).await;
            await_equal_sink(&bed, &worker).await;
            eventually("Kafka has compacted the topics", async || {
                // A new event closes the segments, and only closed ones are compacted.
                publisher
                    .run("UPDATE visits SET credit = credit + 1 WHERE id > 80")
                    .await;
                pipeline.catch_up().await;
                let mut events = topics.read().await;
                events.retain(|one| one.topic == "public.visits" && one.value["after"]["id"] == 50);
                events.len() == 1
            })
            .await;
            assert_adds_up(&bed, &["accounts", "visits"]).await;
        }
        worker.stop_connector(&bed.name).await;
        process.terminate().await;
    }
}

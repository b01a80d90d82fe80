//! The export stops where it would go wrong, says how to continue, and loses nothing.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::process::run;
    use walbraid_tests::registry::set_compatibility;

    use crate::export::{MARKED, TABLE, alone, events, start, status, topic, wait};

    #[tokio::test]
    async fn a_value_or_a_row_that_does_not_fit_stops_the_export_until_a_setting_allows_it() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher
            .run("CREATE TABLE t (id int PRIMARY KEY, price numeric(5), v text)")
            .await;
        let mut config = alone(&bed);
        let mut pipeline = bed
            .set_up(config.set("export", "message_bytes_max", 65_536))
            .await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.terminate().await;
        for row in [
            "1, NULL, 'a'",
            "2, 'NaN', 'b'",
            "3, NULL, repeat('c', 70000)",
        ] {
            publisher
                .run(&format!("INSERT INTO t VALUES ({row})"))
                .await;
        }

        let message = pipeline.run(&["export"]).await;
        assert_ne!(message.code, 0);
        for part in ["public.t", "\"price\"", "export.decimals"] {
            assert!(message.stderr.contains(part), "{}", message.stderr);
        }
        assert_eq!(events(&bed, "t").await, ["c 1 null a"]);
        assert_eq!(status(&pipeline).await["state"], "stopped");
        assert!(
            pipeline
                .run(&["wait", "--timeout", "1"])
                .await
                .stops(4)
                .contains("price")
        );

        bed.write(config.text("export", "decimals", "string"), "walbraid");
        assert!(
            pipeline
                .run(&["export"])
                .await
                .stops(23)
                .contains("export.message_bytes_max")
        );
        bed.write(
            config.text("export", "exclude_columns", "public.t.v"),
            "walbraid",
        );
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        assert_eq!(
            events(&bed, "t").await,
            ["c 1 null a", "c 2 NAN b", "c 3 null"]
        );
        assert_eq!(status(&pipeline).await["state"], "running");
        exporter.terminate().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_incompatible_schema_stops_the_export_until_the_registry_allows_it() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        let mut pipeline = bed
            .set_up(alone(&bed).text("export", "format", "avro"))
            .await;
        pipeline.start_producer();
        let mut exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        let (registry, topic) = (&bed.stack.addresses.registry_url, topic(&bed, "t"));
        let subject = format!("{}-value", topic.name);
        set_compatibility(registry, &subject, "BACKWARD").await;
        publisher
            .run("ALTER TABLE t ALTER v TYPE bool USING true; INSERT INTO t VALUES (2)")
            .await;
        assert!(exporter.stops(25).await.contains("compatibility to NONE"));

        set_compatibility(registry, &subject, "NONE").await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        let count = |count: &mut u32, _| {
            *count += 1;
            true
        };
        let reader = walbraid_tests::committed::CommittedReader::open(&topic);
        assert_eq!(reader.read(0, count).await, 2);
        exporter.terminate().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn colliding_topics_and_a_producer_without_the_export_are_refused() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        publisher
            .run(r#"CREATE TABLE "a b" (id int); CREATE TABLE a_b (id int)"#)
            .await;
        let mut config = alone(&bed);
        let mut pipeline = bed.not_set_up(&config);
        assert!(
            pipeline
                .run(&["setup"])
                .await
                .stops(21)
                .contains("collides")
        );
        pipeline.run(&["check"]).await.expect(21);
        bed.write(config.text("export", "exclude_tables", "a_b"), "walbraid");
        pipeline.run(&["setup"]).await.expect(0);

        let plain = bed.write(alone(&bed).remove_section("export"), "plain");
        let producer = walbraid_tests::process::Process::start(&plain, &["produce"]);
        assert!(
            run(&pipeline.config, &["export"])
                .await
                .stops(37)
                .contains("[export]")
        );
        producer.terminate().await;
        publisher.until_free(&bed.name).await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, ["r 1 a"]);
        exporter.terminate().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn records_lost_to_retention_stop_the_export_and_a_reset_marks_its_tables() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.terminate().await;
        publisher.run("UPDATE t SET id = 2").await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_insert_lsn()").await)
            .await;
        let end = bed.topic.written(1).await;
        publisher.run("INSERT INTO t VALUES (3, 'b')").await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_insert_lsn()").await)
            .await;
        bed.topic.delete_before(end).await;
        assert!(
            pipeline
                .run(&["export"])
                .await
                .stops(34)
                .contains("export --reset")
        );

        pipeline.run(&["export", "--reset"]).await.expect(0);
        let mut exporter = start(&pipeline, "export");
        exporter.expect_in_log(MARKED);
        assert!(wait(&pipeline).await.contains("the export was reset"));
        assert_eq!(events(&bed, "t").await, ["r 1 a", "r 2 a", "r 3 b"]);
        exporter.terminate().await;
        pipeline.terminate().await;
    }
}

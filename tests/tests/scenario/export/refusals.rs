//! The export stops where it would go wrong, says how to continue, and loses nothing.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::log::event;
    use walbraid_tests::process::run;
    use walbraid_tests::registry::set_compatibility;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::wait::{PATIENCE, eventually, until};

    use crate::export::{TABLE, alone, events, start, status, topic, wait};

    #[tokio::test]
    async fn a_dropped_table_is_listed_until_its_topic_is_deleted() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let create = "CREATE TABLE old (id int PRIMARY KEY); CREATE TABLE kept (LIKE old)";
        publisher.run(create).await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        publisher.run("INSERT INTO old VALUES (1)").await;
        wait(&pipeline).await;
        publisher.run("DROP TABLE old").await;
        let former = until("the table has gone", PATIENCE, async || {
            status(&pipeline).await["former_tables"].get(0).cloned()
        })
        .await;
        assert_eq!(former["topic"], topic(&bed, "old").name.as_str());
        exporter.terminate().await;

        topic(&bed, "old").delete().await;
        let exporter = start(&pipeline, "export");
        eventually("the table is forgotten", async || {
            status(&pipeline).await["former_tables"] == serde_json::json!([])
        })
        .await;
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_value_or_a_row_that_does_not_fit_stops_the_export_until_a_setting_allows_it() {
        let bed = Bed::new().await.bare();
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
        message
            .stderr
            .assert_has(&["public.t", "\"price\"", "export.decimals"]);
        assert_eq!(events(&bed, "t").await, ["c 1 null a"]);
        assert_eq!(status(&pipeline).await["state"], "stopped");
        assert!(
            pipeline
                .fail(4, &["wait", "--timeout", "55"])
                .await
                .contains("price")
        );

        bed.write(config.text("export", "decimals", "string"), "walbraid");
        assert!(
            pipeline
                .fail(23, &["export"])
                .await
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
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn an_incompatible_schema_stops_the_export_until_it_is_accepted() {
        let bed = Bed::new().await.bare();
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
        set_compatibility(registry, &subject, "BACKWARD_TRANSITIVE").await;
        exporter.expect_event("export_incomplete");
        publisher
            .run("ALTER TABLE t ALTER v TYPE bool USING true; INSERT INTO t VALUES (2)")
            .await;
        let message = exporter.stops(25).await;
        message.assert_has(&["column \"v\"", "walbraid export --accept-schema public.t"]);

        let accept = async |table| pipeline.run(&["export", "--accept-schema", table]).await;
        accept("public.other").await.expect(2);
        accept("public.t").await.expect(0);
        let mut exporter = start(&pipeline, "export");
        exporter.expect_event("export_incomplete");
        publisher
            .run("ALTER TABLE t ADD w int; INSERT INTO t VALUES (3)")
            .await;
        wait(&pipeline).await;
        let count = |count: &mut u32, _| {
            *count += 1;
            true
        };
        let reader = walbraid_tests::committed::CommittedReader::open(&topic);
        assert_eq!(reader.read(0, count).await, 3);

        // The acceptance was for one schema.
        publisher
            .run("ALTER TABLE t ALTER w TYPE text; INSERT INTO t VALUES (4)")
            .await;
        assert!(exporter.stops(25).await.contains("column \"w\""));
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn colliding_topics_and_a_producer_without_the_export_are_refused() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        publisher
            .run(r#"CREATE TABLE "a b" (id int); CREATE TABLE a_b (id int)"#)
            .await;
        let mut config = alone(&bed);
        let mut pipeline = bed.not_set_up(&config);
        assert!(pipeline.fail(21, &["setup"]).await.contains("collides"));
        pipeline.exit_with(21, &["check"]).await;
        bed.write(config.text("export", "exclude_tables", "a_b"), "walbraid");
        pipeline.succeed(&["setup"]).await;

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
        pipeline.terminate_with(exporter).await;
    }

    async fn list_marks(pipeline: &Pipeline) -> Vec<String> {
        let status = status(pipeline).await;
        let tables = status["tables"].as_array().unwrap().iter();
        let mark = |one: &Value| {
            Some(format!(
                "{}: {}",
                one["table"].as_str()?,
                one["mark"].as_str()?
            ))
        };
        tables.filter_map(mark).collect()
    }

    #[tokio::test]
    async fn a_table_whose_topic_no_longer_adds_up_is_marked_and_an_ordinary_rename_is_not() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        for table in [
            "back",
            "computed",
            "deleted",
            "kept",
            "keyed",
            "\"old name\"",
            "renamed",
        ] {
            let create = format!("CREATE TABLE {table} (id int PRIMARY KEY, k int NOT NULL)");
            publisher
                .run(&format!("{create}; INSERT INTO {table} VALUES (1, 2)"))
                .await;
        }
        let pipeline = bed.set_up(&alone(&bed)).await;
        let mut process = start(&pipeline, "run");
        process
            .expect_event("export_incomplete")
            .expect_event("retry_started");
        wait(&pipeline).await;
        publisher
            .run(
                r#"ALTER TABLE back RENAME TO away; DELETE FROM away;
                   ALTER TABLE away RENAME TO back;
                   ALTER TABLE computed ADD n float8 DEFAULT random();
                   ALTER TABLE kept ADD n int;
                   ALTER TABLE keyed DROP CONSTRAINT keyed_pkey, ADD PRIMARY KEY (k);
                   DELETE FROM keyed; DROP TABLE "old name";
                   ALTER TABLE renamed RENAME TO renamed2; UPDATE renamed2 SET k = 3"#,
            )
            .await;
        wait(&pipeline).await;
        publisher.run("CREATE TABLE old_name AS SELECT 1 id").await;
        let deleted = topic(&bed, "deleted");
        deleted.delete().await;
        eventually("it is gone", async || !deleted.exists().await).await;
        deleted.create(1).await;
        process
            .wait_for_log(event("export_incomplete").with("its topic was deleted"))
            .await;
        wait(&pipeline).await;
        let expected = [
            "back: some changes were published under another name",
            "computed: it got a column whose values were computed for its existing rows",
            "deleted: its topic was deleted, or its route has changed",
            "keyed: its key changed from (id) to (k)",
            "old_name: its topic has events of an earlier export or table",
        ];
        assert_eq!(list_marks(&pipeline).await, expected);
        pipeline.succeed(&["export", "--again", "deleted"]).await;
        wait(&pipeline).await;
        assert_eq!(events(&bed, "deleted").await, ["r 1 2"]);
        // The new topic cannot show the keys that readers got from the deleted one.
        let mut reader = crate::export::reader::FoldingReader::new(&bed);
        assert_eq!(reader.follow_rewinds(&pipeline).await, ["deleted"]);
        wait(&pipeline).await;
        assert_eq!(list_marks(&pipeline).await.len(), expected.len() - 1);
        process.terminate().await;
    }

    #[tokio::test]
    async fn an_export_that_lost_its_state_stops_and_then_marks_its_tables() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        let mut pipeline = bed
            .set_up(alone(&bed).text("export", "exclude_columns", "public.t.w"))
            .await;
        assert!(
            pipeline
                .succeed(&["check"])
                .await
                .stdout
                .contains("matches nothing")
        );
        pipeline.start_producer();
        let mut exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        let mut state = bed.topic.clone();
        state.name = format!("{}.export.{}", state.name, bed.name);
        state.delete().await;
        publisher.run("DELETE FROM t").await;
        exporter.expect_event("retry_started");
        assert_eq!(exporter.end_within(3 * PATIENCE).await, 20);
        exporter.expect_in_log("does not exist");

        let mut exporter = start(&pipeline, "export");
        exporter.expect_event("export_incomplete");
        assert!(
            wait(&pipeline)
                .await
                .contains("events of an earlier export")
        );
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn records_lost_to_retention_stop_the_export_and_a_reset_marks_its_tables() {
        let bed = Bed::new().await.bare();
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
                .fail(34, &["export"])
                .await
                .contains("export --reset")
        );

        pipeline.succeed(&["export", "--reset"]).await;
        let mut exporter = start(&pipeline, "export");
        exporter.expect_event("export_incomplete");
        assert!(wait(&pipeline).await.contains("the export was reset"));
        assert_eq!(events(&bed, "t").await, ["r 1 a", "r 2 a", "r 3 b"]);
        pipeline.terminate_with(exporter).await;
    }
}

//! Shared topics and masked columns, while tables come, go and are renamed.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::debezium::topics::EventTopics;
    use crate::export::outbox::{OUTBOX, with_outbox};
    use crate::export::{alone, read_marks, start, start_marking, wait};

    #[tokio::test]
    async fn a_new_table_joins_a_shared_topic_and_a_dropped_one_is_marked() {
        let bed = Bed::new().await.bare();
        let (publisher, topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        let create = |name| {
            format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES (1)")
        };
        publisher
            .run(&format!("{}; {}", create("t_a"), create("t_b")))
            .await;
        let mut config = alone(&bed);
        config.text("export", "format", "avro").text(
            "export",
            "topic_routes",
            &format!("t_*={}.all", bed.name),
        );
        let pipeline = bed.set_up(&config).await;
        pipeline.succeed(&["check"]).await;
        let process = start_marking(&pipeline, "run");
        wait(&pipeline).await;
        publisher.run(&create("t_c")).await;
        publisher
            .run("ALTER TABLE t_a ALTER id TYPE bigint; DELETE FROM t_a")
            .await;
        wait(&pipeline).await;
        assert!(
            read_marks(&pipeline)
                .await
                .keys()
                .all(|table| table == "t_a")
        );
        let mut rows = std::collections::BTreeMap::new();
        for event in topics.read().await {
            assert_eq!(event.topic, "all");
            rows.insert(
                event.key,
                event.value["source"]["table"].as_str().map(str::to_owned),
            );
        }
        assert_eq!(Vec::from_iter(rows.into_values().flatten()), ["t_b", "t_c"]);

        publisher
            .run(&format!("{}; DROP TABLE t_d", create("t_d")))
            .await;
        let is_marked = async || {
            read_marks(&pipeline)
                .await
                .contains_key("t_d")
                .then_some(())
        };
        until(
            "the table that never was listed is marked",
            PATIENCE,
            is_marked,
        )
        .await;
        publisher.run("DROP TABLE t_b").await;
        wait(&pipeline).await;
        assert!(read_marks(&pipeline).await["t_b"].contains("shared topic"));
        pipeline.succeed(&["export", "--clear-mark", "t_b"]).await;
        wait(&pipeline).await;
        assert!(!read_marks(&pipeline).await.contains_key("t_b"));
        process.terminate().await;
    }

    #[tokio::test]
    async fn a_renamed_column_or_table_does_not_escape_its_mask() {
        let bed = Bed::new().await.bare();
        let (publisher, topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        publisher
            .run("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (0, 'secret')")
            .await;
        publisher
            .run("CREATE TABLE e (id int PRIMARY KEY, pw text); INSERT INTO e VALUES (0, 'secret')")
            .await;
        let mut config = alone(&bed);
        config.text("export", "exclude_columns", "public.e.pw");
        let mut patterns = vec!["public.t*.v=3"];
        let mut pipeline = bed
            .set_up(config.text("export", "mask_columns", patterns[0]))
            .await;
        pipeline.spawn_producer().expect_event("table_replaced");
        for (sql, pattern) in [
            (
                "ALTER TABLE t RENAME v TO w; INSERT INTO t VALUES (1, 'secret')",
                "public.t.w=3",
            ),
            (
                "ALTER TABLE t RENAME TO u; CREATE TABLE t (LIKE u INCLUDING ALL);
                 INSERT INTO t VALUES (3, 'secret'); INSERT INTO u VALUES (2, 'secret')",
                "public.u.w=3",
            ),
        ] {
            let mut exporter = start_marking(&pipeline, "export");
            wait(&pipeline).await;
            publisher.run(sql).await;
            exporter.expect_event("export_stopped");
            assert!(exporter.stops(26).await.contains("without a mask"));
            patterns.push(pattern);
            bed.write(
                config.set("export", "mask_columns", format!("{patterns:?}")),
                "walbraid",
            );
        }
        let mut exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        publisher
            .run("ALTER TABLE e RENAME pw TO pw_old; INSERT INTO e VALUES (1, 'secret')")
            .await;
        exporter.expect_event("export_stopped");
        assert!(exporter.stops(26).await.contains("export.exclude_columns"));
        bed.write(
            config.text("export", "exclude_columns", "public.e.pw*"),
            "walbraid",
        );
        let mut exporter = start(&pipeline, "export");
        exporter.expect_event("export_incomplete");
        wait(&pipeline).await;
        let events = topics.read().await;
        assert!(
            events
                .iter()
                .any(|one| one.topic == "public.u" && one.value["after"]["w"] == "***")
        );
        assert!(
            events
                .iter()
                .all(|one| !one.value.to_string().contains("secret"))
        );
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_renamed_column_of_a_root_without_events_does_not_escape_its_exclusion() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let create = "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY LIST (id);
            CREATE TABLE part (v text, id int NOT NULL);
            ALTER TABLE t ATTACH PARTITION part DEFAULT;
            CREATE PUBLICATION roots FOR TABLE t WITH (publish_via_partition_root)";
        publisher.run(create).await;
        let mut config = alone(&bed);
        config
            .text("publisher", "publication", "roots")
            .text("export", "snapshot", "never")
            .text("export", "exclude_columns", "public.t.v");
        let mut pipeline = bed.produce_with(&config).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.terminate().await;
        publisher
            .run("ALTER TABLE t RENAME v TO w; INSERT INTO t VALUES (1, 'secret')")
            .await;
        let stop = pipeline.run(&["export"]).await;
        assert!(
            stop.code != 0 && stop.stderr.contains("cannot export column \"w\""),
            "{}",
            stop.stderr
        );

        bed.write(
            config.text("export", "exclude_columns", "public.t.?"),
            "walbraid",
        );
        let exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        assert_eq!(crate::export::events(&bed, "t").await, ["c 1"]);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_mask_for_a_misspelled_table_stops_the_export_before_the_first_value() {
        let bed = Bed::new().await.bare();
        let (publisher, topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        let create = "CREATE TABLE users (id int PRIMARY KEY, card text, note text);
                      CREATE TABLE other (id int PRIMARY KEY, note text);
                      INSERT INTO users VALUES (1, 'secret', 'clear')";
        publisher.run(create).await;
        let mut config = alone(&bed);
        let mut pipeline = bed.produce_with(&config).await;
        for pattern in ["public.user.card", "app.users.card", "users.card", "card"] {
            config.text("export", "mask_columns", &format!("{pattern}=3"));
            bed.write(&config, "walbraid");
            let refusal = start_marking(&pipeline, "export").stops(26).await;
            assert!(refusal.contains("names no published table"), "{refusal}");
        }
        let patterns = [
            "public.users.card=3",
            "public.other.note=3",
            "public.later.note*=3",
        ];
        config.set("export", "mask_columns", format!("{patterns:?}"));
        bed.write(&config, "walbraid");
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        let rows = Vec::from_iter(
            topics
                .read()
                .await
                .into_iter()
                .map(|one| one.value["after"].clone()),
        );
        assert_eq!(
            rows,
            [serde_json::json!({"id": 1, "card": "***", "note": "clear"})]
        );
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_mask_that_misses_only_by_case_is_refused_and_a_foreign_key_gets_the_same_hash() {
        let bed = Bed::new().await.bare();
        let (publisher, topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        let create = r#"CREATE TABLE t (email varchar(9) PRIMARY KEY);
            CREATE TABLE u (id int PRIMARY KEY, "Email" varchar(20) REFERENCES t);
            INSERT INTO t VALUES ('secret'); INSERT INTO u VALUES (1, 'secret')"#;
        publisher.run(create).await;
        let mut config = alone(&bed);
        config
            .text("export", "hash_columns", "public.*.email")
            .text("export", "hash_salt", "salt");
        let refused = bed.not_set_up(&config);
        let check = refused.run(&["check"]).await;
        assert!(
            check.code != 0 && check.stdout.contains("only by case"),
            "{}",
            check.stdout
        );
        assert!(
            refused
                .run(&["setup"])
                .await
                .stops(26)
                .contains("only by case")
        );

        config.set(
            "export",
            "hash_columns",
            r#"["public.*.email", "public.*.Email"]"#,
        );
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        let later = r#"ALTER TABLE u ADD "EMAIL" text; UPDATE u SET "EMAIL" = 'secret'"#;
        publisher.run(later).await;
        assert!(exporter.stops(26).await.contains("\"EMAIL\""));
        let events = topics.read().await;
        let hashes = events.iter().map(|one| {
            let row = &one.value["after"];
            assert!(!row.to_string().contains("secret"));
            row["email"].as_str().or(row["Email"].as_str()).unwrap()
        });
        let hashes = Vec::from_iter(hashes);
        assert_eq!(hashes, [hashes[0]; 2]);
        pipeline.kill_producer().await;
    }

    #[tokio::test]
    async fn a_generated_column_does_not_expose_a_masked_one() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let add = |name: &str| {
            format!("ALTER TABLE t ADD {name} text GENERATED ALWAYS AS (lower(v)) STORED")
        };
        let create = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v text); {}; INSERT INTO t VALUES (1, 'Secret');
             ALTER PUBLICATION {PUBLICATION} SET (publish_generated_columns = stored)",
            add("w")
        );
        publisher.run(&create).await;
        let mut config = alone(&bed);
        config.text("export", "mask_columns", "public.t.v=1");
        let refused = bed.not_set_up(&config);
        let check = refused.run(&["check"]).await;
        assert!(
            check.code != 0 && check.stdout.contains("is generated from"),
            "{}",
            check.stdout
        );
        assert!(refused.run(&["setup"]).await.stops(26).contains("\"w\""));

        config.text("export", "exclude_columns", "public.t.w");
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        let later = format!("{}; INSERT INTO t VALUES (2, 'Secret')", add("x"));
        publisher.run(&later).await;
        assert!(exporter.stops(26).await.contains("\"x\""));
        assert_eq!(crate::export::events(&bed, "t").await, ["r 1 *"]);
        pipeline.kill_producer().await;
    }

    #[tokio::test]
    async fn a_dropped_generated_column_needs_a_decision_and_an_ordinary_one_does_not() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let create = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v text, w int);
             ALTER PUBLICATION {PUBLICATION} SET (publish_generated_columns = stored)"
        );
        publisher.run(&create).await;
        let mut config = alone(&bed);
        config.text("export", "mask_columns", "public.t.v=1");
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        // Each is one transaction, so the producer reads its row after the drop.
        let ordinary = "INSERT INTO t VALUES (1, 'Secret', 7); ALTER TABLE t DROP w";
        let generated = "ALTER TABLE t ADD x text GENERATED ALWAYS AS (lower(v)) STORED;
            INSERT INTO t VALUES (2, 'Secret'); ALTER TABLE t DROP x";
        publisher.run(ordinary).await;
        wait(&pipeline).await;
        publisher.run(generated).await;
        assert!(exporter.stops(26).await.contains("may be generated"));
        assert_eq!(crate::export::events(&bed, "t").await, ["c 1 * 7"]);
        pipeline.kill_producer().await;
    }

    #[tokio::test]
    async fn a_hashed_key_that_values_leave_out_does_not_escape_its_mask() {
        for rename in ["RENAME email TO address", "RENAME TO u"] {
            let bed = Bed::new().await.bare();
            let publisher = bed.publisher().await;
            let create = "CREATE TABLE t (email text PRIMARY KEY, v int);
                          INSERT INTO t VALUES ('secret', 1)";
            publisher.run(create).await;
            let mut config = alone(&bed);
            config
                .text("export", "hash_columns", "public.t.email*")
                .text("export", "hash_salt", "salt")
                .text("export", "include_columns", "public.*.v");
            let mut pipeline = bed.produce_with(&config).await;
            let mut exporter = start_marking(&pipeline, "export");
            wait(&pipeline).await;
            let table = if rename.ends_with('u') { "u" } else { "t" };
            let change = format!("ALTER TABLE t {rename}; UPDATE {table} SET v = 2");
            publisher.run(&change).await;
            assert!(exporter.stops(26).await.contains("without a mask"));
            pipeline.kill_producer().await;
        }
    }

    #[tokio::test]
    async fn a_detached_partition_and_a_renamed_outbox_stop_the_export() {
        for (sql, expected) in [
            ("ALTER TABLE t DETACH PARTITION p", "without a mask"),
            (
                "ALTER TABLE outbox RENAME TO events; INSERT INTO events VALUES (1, 'a')",
                "no longer matches",
            ),
        ] {
            let bed = Bed::new().await.bare();
            let publisher = bed.publisher().await;
            let create = format!(
                "{OUTBOX}; CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY LIST (id);
                 CREATE TABLE p PARTITION OF t DEFAULT; INSERT INTO t VALUES (1, 'secret');
                 ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root = true)"
            );
            publisher.run(&create).await;
            let mut config = with_outbox(alone(&bed), &bed);
            let mut pipeline = bed
                .set_up(config.text("export", "mask_columns", "public.t.v=1"))
                .await;
            pipeline.start_producer();
            let mut exporter = start_marking(&pipeline, "export");
            wait(&pipeline).await;
            publisher.run(sql).await;
            assert!(exporter.stops(26).await.contains(expected), "{sql}");
            pipeline.kill_producer().await;
        }
    }
}

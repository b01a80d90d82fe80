//! With the default settings, a reader has the table's rows and loses none of another's.

mod long {
    use walbraid_tests::bed::Bed;

    use crate::export::reader::assert_adds_up;
    use crate::export::{TABLE, alone, read_marks, start_marking, wait};

    const BODY: &str = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)";

    #[tokio::test]
    async fn a_large_value_stays_a_truncate_is_repaired_and_a_placeholder_marks_its_table() {
        let bed = Bed::new().await.bare_stream();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "{TABLE}; INSERT INTO t VALUES (1, {BODY}), (2, 'b')"
            ))
            .await;
        let pipeline = bed.set_up(&alone(&bed)).await;
        let process = start_marking(&pipeline, "run");
        for sql in [
            "SELECT",
            "UPDATE t SET id = id",
            "TRUNCATE t; INSERT INTO t VALUES (3, 'c')",
        ] {
            publisher.run(sql).await;
            wait(&pipeline).await;
            assert_adds_up(&bed, &["t"]).await;
            assert!(read_marks(&pipeline).await.is_empty(), "{sql}");
        }
        // Without replicated DDL, nothing restores FULL.
        let reset = "ALTER TABLE t REPLICA IDENTITY DEFAULT";
        publisher
            .run(&format!(
                "{reset}; UPDATE t SET v = {BODY}; UPDATE t SET id = id"
            ))
            .await;
        wait(&pipeline).await;
        assert!(read_marks(&pipeline).await["t"].contains("placeholder"));
        process.terminate().await;
    }

    #[tokio::test]
    async fn a_repair_keeps_the_keys_of_another_database_in_the_same_topic() {
        let beds = [
            Bed::new().await.bare_stream(),
            Bed::new().await.bare_stream(),
        ];
        let topic = crate::export::topic(&beds[0], "all");
        let mut running = Vec::new();
        for (bed, id) in beds.iter().zip([1, 2]) {
            let rows = format!("{TABLE}; INSERT INTO t VALUES ({id}, 'a'), ({id}0, 'a')");
            bed.run_on_publisher(&rows).await;
            let mut config = alone(bed);
            config
                .set("export", "flatten", true)
                .text("export", "route_keys", "unchanged")
                .text(
                    "export",
                    "topic_routes",
                    &format!("public.t={}", topic.name),
                );
            let pipeline = bed.set_up(&config).await;
            let process = start_marking(&pipeline, "run");
            wait(&pipeline).await;
            running.push((pipeline, process));
        }
        let pipeline = &running[0].0;
        beds[0].run_on_publisher("TRUNCATE t").await;
        wait(pipeline).await;
        pipeline.succeed(&["export", "--again", "t", "--yes"]).await;
        wait(pipeline).await;
        let reader = walbraid_tests::committed::CommittedReader::open(&topic);
        let deleted = reader.read(Vec::new(), |ids, record| {
            use rdkafka::Message;
            let key: serde_json::Value = serde_json::from_slice(record.key().unwrap()).unwrap();
            ids.extend(
                key["payload"]["id"]
                    .as_u64()
                    .filter(|_| record.payload().is_none()),
            );
            true
        });
        let deleted = deleted.await;
        assert!(deleted.iter().all(|id| [1, 10].contains(id)), "{deleted:?}");
        assert!(read_marks(pipeline).await.contains_key("t"));
        for (_, process) in running {
            process.terminate().await;
        }
    }
}

//! Exporting a stream whose producer has no schema registry.

mod long {
    use rdkafka::Message;
    use rdkafka::message::OwnedMessage;
    use serde_json::Value;
    use walbraid_tests::bed::Bed;
    use walbraid_tests::committed::CommittedReader;
    use walbraid_tests::process::Process;
    use walbraid_tests::wait::eventually;

    use crate::export::reader::assert_adds_up;
    use crate::export::{TABLE, alone, events, read_marks, start, topic, wait};

    /// The default of column `v` in the schema of each event of table `t`.
    async fn read_defaults(bed: &Bed) -> Vec<String> {
        let take = |defaults: &mut Vec<String>, record: OwnedMessage| {
            let event: Value = serde_json::from_slice(record.payload().unwrap()).unwrap();
            let column = &event["schema"]["fields"][1]["fields"][1];
            assert_eq!(column["field"], "v");
            defaults.push(column["default"].as_str().unwrap_or("none").to_owned());
            true
        };
        let reader = CommittedReader::open(&topic(bed, "t"));
        reader.read(Vec::new(), take).await
    }

    #[tokio::test]
    async fn a_json_export_without_a_registry_has_the_facts_of_each_change() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        publisher.run("CREATE TABLE u (id int PRIMARY KEY)").await;
        publisher.run("INSERT INTO t VALUES (1, 'a')").await;
        let mut config = alone(&bed);
        config.remove_section("registry");
        config
            .set("publisher", "two_phase", true)
            .set("kafka", "partitions", 2)
            .text("lanes", "key", "id");
        let mut pipeline = bed.produce_with(&config).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        for sql in [
            "INSERT INTO t VALUES (2, 'b'); INSERT INTO u VALUES (1)",
            "ALTER TABLE t ADD w int; INSERT INTO t VALUES (3, 'c', 7)",
            // These change only the facts.
            "ALTER TABLE t ALTER v SET DEFAULT 'x'; INSERT INTO t VALUES (4, 'd', 7)",
            "ALTER TABLE t ALTER v SET DEFAULT 'y'; INSERT INTO t VALUES (5, 'e', 7)",
        ] {
            publisher.run(sql).await;
            wait(&pipeline).await;
        }
        let gid = &bed.name;
        let prepare =
            format!("BEGIN; UPDATE t SET w = 8 WHERE id = 5; PREPARE TRANSACTION '{gid}'");
        publisher.run(&prepare).await;
        wait(&pipeline).await;

        // The next exporter starts after the copies, and its searches also find newer facts.
        exporter.kill().await;
        publisher.run(&format!("COMMIT PREPARED '{gid}'")).await;
        publisher.run("INSERT INTO u VALUES (2)").await;
        let last = "ALTER TABLE t ALTER v SET DEFAULT 'z'; UPDATE t SET w = 9 WHERE id = 5";
        publisher.run(last).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;

        let expected = [
            "r 1 a", "c 2 b", "c 3 c 7", "c 4 d 7", "c 5 e 7", "u 5 e 8", "u 5 e 9",
        ];
        assert_eq!(events(&bed, "t").await, expected);
        assert_eq!(
            read_defaults(&bed).await,
            ["none", "none", "none", "x", "y", "y", "z"]
        );
        assert_eq!(events(&bed, "u").await, ["c 1", "c 2"]);
        assert!(read_marks(&pipeline).await.is_empty());
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn an_avro_export_reads_a_producer_without_a_registry() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        // Only the facts then name the key.
        publisher.run("ALTER TABLE t REPLICA IDENTITY FULL").await;
        let pipeline = bed
            .set_up(alone(&bed).text("export", "format", "avro"))
            .await;
        let mut config = alone(&bed);
        config.remove_section("registry");
        let producer = Process::start(&bed.write(&config, "producer"), &["produce"]);
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        publisher
            .run("INSERT INTO t VALUES (1, 'a'); UPDATE t SET v = 'b'")
            .await;
        wait(&pipeline).await;
        assert_adds_up(&bed, &["t"]).await;
        exporter.terminate().await;
        producer.terminate().await;
    }

    /// The exporter lacks the registry that has the facts.
    #[tokio::test]
    async fn an_exporter_stops_at_facts_that_it_cannot_read() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        let with = bed.write(&alone(&bed), "with");
        let without = bed.write(alone(&bed).remove_section("registry"), "without");
        let mut setup = Process::start(&with, &["setup"]);
        setup.expect_in_log(" WARN ");
        assert_eq!(setup.end().await, 0);
        let producer = Process::start(&with, &["produce"]);
        let mut exporter = Process::start(&without, &["export"]);
        // Only a change after the table's copy needs the facts.
        eventually("the exporter stops", async || {
            publisher.run("INSERT INTO t SELECT count(*) FROM t").await;
            !exporter.is_running()
        })
        .await;
        let error = exporter.stops(25).await;
        assert!(error.contains("public.t"), "{error}");
        producer.terminate().await;
    }
}

//! The export and a subscriber behind a producer that catches up through SQL.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;

    use crate::export::{TABLE, assert_adds_up, events, read_marks, start, wait, with_subscriber};

    const BACKLOG: &str = "
        DO $$ BEGIN FOR n IN 1..400 LOOP
            INSERT INTO t SELECT n * 10 + i, 'small' FROM generate_series(0, 9) i;
            CASE n WHEN 200 THEN ALTER TABLE t ADD w int;
                WHEN 300 THEN UPDATE t SET w = id;
                ELSE NULL;
            END CASE;
            COMMIT;
        END LOOP; PERFORM pg_sleep(1); END $$";

    #[tokio::test]
    async fn a_plain_role_catches_up_with_a_copy_lanes_and_ddl() {
        let bed = Bed::bare_with(TABLE).await;
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1, 'copied')").await;
        let mut config = with_subscriber(&bed);
        config
            .set("kafka", "partitions", 2)
            .text("lanes", "key", "id")
            .set("producer", "catch_up_bytes", 50_000)
            .text("snapshot", "mode", "initial")
            .text("ddl", "mode", "replicate");
        let mut pipeline = bed.set_up(&config).await;
        publisher
            .run(
                "GRANT SELECT ON t TO walbraid_scram;
                 GRANT EXECUTE ON FUNCTION walbraid_ddl.connect_producer, walbraid_ddl.read_state,
                     walbraid_ddl.find_calls, walbraid_ddl.read_trails, walbraid_ddl.audit
                 TO walbraid_scram",
            )
            .await;
        let limit = format!("ALTER DATABASE {} SET temp_file_limit = '1GB'", bed.name);
        publisher.run(&limit).await;
        let url = bed
            .publisher_url
            .replace("//postgres@", "//walbraid_scram:scram%20secret@");
        assert_ne!(url, bed.publisher_url);
        bed.write(config.text("publisher", "url", &url), "walbraid");
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        pipeline.start_consumer();
        wait(&pipeline).await;

        pipeline.terminate_producer().await;
        publisher.run(BACKLOG).await;
        pipeline.start_producer();
        pipeline.producer().await_event("catch_up_ended").await;
        assert_eq!(
            pipeline.producer().count_in_log(event("catch_up_refused")),
            0
        );
        wait(&pipeline).await;
        bed.assert_equal().await;
        assert_adds_up(&bed, &["t"]).await;
        assert_eq!(events(&bed, "t").await.len(), 1 + 4_000 + 3_001);
        assert!(read_marks(&pipeline).await.is_empty());
        pipeline.terminate_with(exporter).await;
    }
}

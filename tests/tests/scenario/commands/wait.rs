//! `wait` returns only when the subscriber has the rows.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};

    #[tokio::test]
    async fn a_table_that_is_created_filled_and_published_at_once_is_awaited() {
        const LATE: &str = "CREATE TABLE late (id int PRIMARY KEY)";
        for mode in ["off", "replicate"] {
            let bed = Bed::new().await.bare();
            let (publisher, subscriber) = bed.sessions().await;
            bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
            let publish = format!(
                "DROP PUBLICATION {PUBLICATION}; CREATE PUBLICATION {PUBLICATION} FOR TABLE t"
            );
            publisher.run(&publish).await;
            let mut config = bed.config();
            config.text("snapshot", "mode", "initial");
            config.text("ddl", "mode", mode);
            let mut pipeline = bed.pipeline_with(&config).await;
            pipeline.consumer().expect_event("table_out_of_sync");
            if mode == "off" {
                subscriber.run(LATE).await;
            }
            pipeline.catch_up().await;
            let add = format!(
                "BEGIN; {LATE}; INSERT INTO late SELECT generate_series(1, 1000);
                 ALTER PUBLICATION {PUBLICATION} ADD TABLE late; COMMIT"
            );
            publisher.run(&add).await;
            pipeline.succeed(&["wait", "--timeout", "100"]).await;
            let count = subscriber.value("SELECT count(*) FROM late").await;
            assert_eq!(count, "1000", "{mode}");
            pipeline.terminate().await;
            if mode == "off" {
                publisher.run("INSERT INTO t VALUES (1)").await;
                let late = pipeline.exit_with(3, &["wait", "--timeout", "5"]).await;
                let error = late.stderr;
                assert!(error.contains("No consumer is running."), "{error}");
            }
        }
    }
}

//! Schema changes in large, streamed and prepared transactions, and with other subscribers.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;

    use crate::ddl::{assert_same, migrate, replicating, with_lanes};

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, body text)";

    fn insert(from: u32, rows: u32) -> String {
        format!(
            "INSERT INTO t (id, body) SELECT i, repeat(md5(i::text), 8) \
             FROM generate_series({from}, {}) i",
            from + rows - 1
        )
    }

    #[tokio::test]
    async fn a_streamed_transaction_keeps_only_the_ddl_that_was_not_rolled_back() {
        let bed = Bed::new().await.bare();
        bed.both(TABLE).await;
        bed.both("CREATE TABLE flushed (id int PRIMARY KEY)").await;
        let publisher = bed.publisher().await;
        let small = format!(
            "ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'",
            bed.name
        );
        publisher.run(&small).await;
        let mut config = replicating(&bed);
        config.text("publisher", "streaming", "auto");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;
        let opening = format!(
            "BEGIN; {}
             SAVEPOINT s; ALTER TABLE t ADD undone int; CREATE TABLE undone (id int); {}",
            insert(1, 20_000),
            insert(100_000, 2_000)
        );
        migrate(&publisher, &opening).await;
        // The producer receives the first savepoint's schema changes before their rollback.
        let other = bed.publisher().await;
        other.run("INSERT INTO flushed VALUES (1)").await;
        pipeline.catch_up().await;
        let closing = format!(
            "ROLLBACK TO s; ALTER TABLE t ADD kept int DEFAULT 7; {}
             SAVEPOINT u; ALTER TABLE t DROP kept; {}; ROLLBACK TO u; COMMIT",
            insert(200_000, 5_000),
            insert(300_000, 2_000)
        );
        migrate(&publisher, &closing).await;
        assert_same(&bed, &pipeline).await;
        let was_streamed = format!(
            "SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = '{}'",
            bed.name
        );
        assert!(publisher.holds(&was_streamed).await);
        let reread = event("streamed_transaction_reread");
        assert_eq!(pipeline.producer().count_in_log(reread), 0);
        assert_eq!(
            pipeline
                .consumer()
                .count_in_log(event("lane_retaken").with("schema changes")),
            1
        );
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_prepared_schema_change_takes_effect_at_its_commit() {
        for order in [None, Some("dependency")] {
            let bed = Bed::new().await.bare();
            bed.both(TABLE).await;
            let mut config = replicating(&bed);
            config.set("publisher", "two_phase", true);
            let config = order.map_or(config.clone(), |order| with_lanes(config, order));
            let mut pipeline = bed.pipeline_with(&config).await;
            pipeline.catch_up().await;
            let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
            for (column, end) in [("a", "COMMIT"), ("b", "ROLLBACK"), ("restarted", "COMMIT")] {
                let gid = format!("'{}{column}'", bed.name);
                let prepare = format!(
                    "BEGIN; DELETE FROM t; {}; ALTER TABLE t ADD {column} int DEFAULT 1; \
                     UPDATE t SET {column} = 2 WHERE id < 5; PREPARE TRANSACTION {gid}",
                    insert(1, 6_000)
                );
                publisher.run(&prepare).await;
                pipeline.catch_up().await;
                let select = format!("SELECT {column} FROM t");
                assert!(subscriber.try_rows(&select).await.is_err());
                if column == "restarted" {
                    pipeline.restart_consumer().await;
                }
                publisher.run(&format!("{end} PREPARED {gid}")).await;
                publisher
                    .run("UPDATE t SET body = 'later' WHERE id < 9")
                    .await;
                assert_same(&bed, &pipeline).await;
            }
            let stored = "SELECT count(*) FROM walbraid.prepared_pieces";
            assert_eq!(subscriber.value(stored).await, "0");
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn a_change_larger_than_a_record_arrives() {
        let bed = Bed::new().await.bare();
        bed.both(TABLE).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let body = "x".repeat(3 << 20);
        let create =
            format!("CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $$SELECT '{body}'$$");
        bed.publisher().await.run(&create).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn with_the_mode_off_a_stream_carries_rows_only() {
        for section in ["produce", "consume"] {
            let bed = Bed::new().await.bare();
            bed.both(TABLE).await;
            let mut pipeline = bed.set_up(&replicating(&bed)).await;
            let off = [section, "--set", "ddl.mode=off"];
            let process = Some(walbraid_tests::process::Process::start(
                &pipeline.config,
                &off,
            ));
            if section == "produce" {
                pipeline.producer = process;
                pipeline.start_consumer();
            } else {
                pipeline.consumer = process;
                pipeline.start_producer();
            }
            let script = format!("CREATE INDEX i ON t (body); {}", insert(1, 3));
            bed.publisher().await.run(&script).await;
            pipeline.catch_up().await;
            bed.assert_equal().await;
            let subscriber = bed.subscriber().await;
            assert!(subscriber.holds("SELECT to_regclass('i') IS NULL").await);
            pipeline.terminate().await;
        }
    }
}

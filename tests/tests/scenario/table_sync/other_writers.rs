//! Table copies beside local writes and other streams.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::text::AssertText;

    use super::super::{block_writes, initial, resync, until_table};

    #[tokio::test]
    async fn an_automatic_copy_never_deletes_rows_of_other_writers() {
        let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
        let (publisher, subscriber) = bed.sessions().await;
        let tables = ["copied", "busy", "ruled", "merged", "filled"];
        for table in tables {
            bed.both(&format!("CREATE TABLE {table} (n int)")).await;
            publisher
                .run(&format!("INSERT INTO {table} VALUES (1)"))
                .await;
        }
        publisher
            .run(
                "DROP PUBLICATION everything;
                 CREATE PUBLICATION everything FOR TABLE copied, ruled, merged",
            )
            .await;
        other.run_on_publisher("CREATE TABLE merged (n int)").await;
        let mut config = initial(&bed);
        config.text("conflicts.tables.ruled", "insert_exists", "keep_local");
        let mut pipeline = bed.set_up(&config).await;
        other
            .set_up(
                other
                    .config()
                    .text("subscriber", "url", &bed.subscriber_url),
            )
            .await;
        for table in &tables[2..] {
            subscriber
                .run(&format!("INSERT INTO {table} VALUES (100)"))
                .await;
        }
        pipeline.start();
        pipeline.consumer().expect_event("table_out_of_sync");
        pipeline.catch_up().await;
        publisher
            .run("ALTER PUBLICATION everything DROP TABLE copied, ruled, merged")
            .await;
        for table in tables {
            publisher
                .run(&format!("INSERT INTO {table} VALUES (10)"))
                .await;
        }
        publisher
            .run(
                "ALTER PUBLICATION everything ADD TABLE copied, busy, ruled, merged, filled;
                 INSERT INTO busy VALUES (1000)",
            )
            .await;
        let warnings = pipeline.succeed(&["wait", "--timeout", "100"]).await.stderr;
        warnings.assert_has(&[
            "conflict settings",
            "another stream",
            "had rows before",
            "walbraid resync",
        ]);
        let sums = tables
            .map(|table| format!("(SELECT sum(n) FROM {table})"))
            .join(", ");
        let sums = format!("SELECT concat_ws(' ', {sums})");
        assert_eq!(subscriber.value(&sums).await, "11 1011 101 101 100");
        subscriber.run("DELETE FROM merged").await;
        resync(&pipeline, "--all").await;
        super::super::assert_synchronized(&bed, &pipeline).await;
    }

    #[tokio::test]
    async fn parked_changes_follow_the_conflict_rules() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY, v text); ALTER TABLE t REPLICA IDENTITY FULL;
             INSERT INTO t SELECT generate_series(1, 4), 'old'",
        )
        .await;
        let mut config = initial(&bed);
        config
            .text("snapshot", "mode", "never")
            .text("publisher", "origin", "none")
            .text("conflicts", "policy", "last_update_wins");
        let mut pipeline = bed.set_up(&config).await;
        resync(&pipeline, "public.t").await;
        // The deferred statement holds the table between its replacement and its replay.
        subscriber
            .run(
                "UPDATE t SET v = 'erased' WHERE id = 4; CREATE TABLE latch ();
                 INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
                 SELECT stream, 'public', 't', 'LOCK public.latch' FROM walbraid.streams",
            )
            .await;
        let latch = block_writes(&bed, "latch").await;
        pipeline.start();
        pipeline.consumer().expect_event("table_out_of_sync");
        until_table(&subscriber, "t", "state = 'catching_up'").await;
        publisher
            .run("UPDATE t SET v = 'remote'; INSERT INTO t VALUES (5, 'remote')")
            .await;
        subscriber
            .await_true("SELECT EXISTS (TABLE walbraid.parked)")
            .await;
        subscriber
            .run(
                "UPDATE t SET v = 'local' WHERE id = 1; DELETE FROM t WHERE id = 2;
                 INSERT INTO t VALUES (5, 'local')",
            )
            .await;
        drop(latch);
        pipeline.catch_up().await;
        let rows = "SELECT string_agg(id || v, ' ' ORDER BY id) FROM t";
        subscriber
            .assert_value(rows, "1local 3remote 4remote 5local")
            .await;
        let conflicts = "SELECT string_agg(conflict_type, ' ' ORDER BY id) FROM walbraid.conflicts";
        subscriber
            .assert_value(
                conflicts,
                "update_origin_differs update_deleted insert_exists",
            )
            .await;
        subscriber
            .assert_value("SELECT cause FROM walbraid.out_of_sync", "overwritten")
            .await;
    }
}

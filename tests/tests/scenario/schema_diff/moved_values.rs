//! Migrations that change or move values in a way that the definitions do not show.

mod long {
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::wait::eventually;

    const TABLES: &str = "
    CREATE TYPE state AS ENUM ('x', 'y', 'z'); CREATE TYPE pair AS (p int, q int);
    CREATE TABLE shape (p int PRIMARY KEY, q int);
    CREATE TABLE with_enum (id int PRIMARY KEY, v state[]);
    CREATE TABLE with_pair (id int PRIMARY KEY, v pair);
    CREATE TABLE with_shape (id int PRIMARY KEY, v shape);
    INSERT INTO with_enum VALUES (1, '{y}'); INSERT INTO with_pair VALUES (1, (1, 2));
    INSERT INTO with_shape VALUES (1, (1, 2))";

    const MIGRATION: &str = "
    ALTER TYPE state RENAME VALUE 'y' TO 'old'; ALTER TYPE state ADD VALUE 'y' AFTER 'old';
    ALTER TYPE pair DROP ATTRIBUTE q; ALTER TYPE pair ADD ATTRIBUTE q int;
    ALTER TABLE shape DROP q; ALTER TABLE shape ADD q int";

    async fn start(bed: &Bed, tables: &str, ddl_mode: &str) -> Pipeline {
        bed.both(tables).await;
        let mut config = bed.config();
        config
            .text("snapshot", "mode", "initial")
            .text("ddl", "mode", ddl_mode)
            .set("ddl", "drift_interval_ms", 1_000);
        let mut pipeline = bed.not_set_up(&config);
        let clear = "SELECT 'TRUNCATE ' || string_agg(tablename, ',') FROM pg_tables
                     WHERE schemaname = 'public'";
        let subscriber = bed.subscriber().await;
        subscriber.run(&subscriber.value(clear).await).await;
        pipeline.succeed(&["setup"]).await;
        pipeline.start();
        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        pipeline.catch_up().await;
        pipeline
    }

    async fn assert_repaired(bed: &Bed, mut pipeline: Pipeline) {
        pipeline
            .succeed(&["schema", "apply", "--yes", "--allow-drop"])
            .await;
        pipeline.catch_up().await;
        pipeline.succeed(&["schema", "diff"]).await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_reused_label_or_attribute_name_brings_a_copy_after_a_manual_migration() {
        let bed = Bed::new().await.bare();
        let pipeline = start(&bed, TABLES, "off").await;
        bed.run_on_publisher(MIGRATION).await;
        assert_repaired(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn a_reused_label_or_attribute_name_brings_a_copy_after_an_unseen_migration() {
        let bed = Bed::new().await.bare();
        let pipeline = start(&bed, TABLES, "replicate").await;
        bed.run_on_publisher(&format!("SET event_triggers = off; {MIGRATION}"))
            .await;
        eventually("the audit has reported all three", async || {
            let status = pipeline.run(&["status"]).await.stdout;
            status.matches("UNSEEN DDL").count() == 3
        })
        .await;
        assert_repaired(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn rows_follow_new_partition_bounds_and_a_view_replaces_a_table() {
        let bed = Bed::new().await.bare();
        let tables = "
            CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (20);
            CREATE TABLE rest PARTITION OF t DEFAULT; INSERT INTO t SELECT generate_series(1, 40);
            CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)";
        let mut pipeline = start(&bed, tables, "off").await;
        pipeline.terminate_consumer().await;
        let migration = "
            ALTER TABLE t DETACH PARTITION low; ALTER TABLE t DETACH PARTITION rest;
            CREATE TABLE high PARTITION OF t FOR VALUES FROM (20) TO (30);
            INSERT INTO high SELECT * FROM rest WHERE id < 30; DELETE FROM rest WHERE id < 30;
            INSERT INTO rest SELECT * FROM low WHERE id >= 10; DELETE FROM low WHERE id >= 10;
            ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10);
            ALTER TABLE t ATTACH PARTITION rest DEFAULT;
            ALTER TABLE u RENAME TO u2; CREATE VIEW u AS TABLE u2";
        bed.run_on_publisher(migration).await;
        let refusal = pipeline.run(&["schema", "apply", "--yes"]).await.stderr;
        assert!(refusal.contains("Add --allow-drop to empty"), "{refusal}");
        let apply = ["schema", "apply", "--yes", "--allow-drop", "--timeout=0"];
        pipeline.succeed(&apply).await;
        pipeline.spawn_consumer().expect_in_log("");
        pipeline.catch_up().await;
        assert_repaired(&bed, pipeline).await;
    }
}

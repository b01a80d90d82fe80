//! No verdict passes over rows that the stream does not carry.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::process::Process;

    use crate::ddl::commands::assert_has;
    use crate::export::alone;

    #[tokio::test]
    async fn a_table_with_an_unpublished_child_is_neither_equal_safe_nor_healthy() {
        let bed = Bed::bare_with(
            "CREATE TABLE sample (id int PRIMARY KEY); CREATE SCHEMA inner_rows;
             CREATE TABLE inner_rows.chunk (PRIMARY KEY (id)) INHERITS (sample)",
        )
        .await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "DROP PUBLICATION {PUBLICATION}; INSERT INTO inner_rows.chunk VALUES (1);
                 CREATE PUBLICATION {PUBLICATION} FOR TABLE ONLY sample"
            ))
            .await;
        let mut pipeline = bed
            .pipeline_with(bed.config().text("snapshot", "mode", "initial"))
            .await;
        pipeline.consumer().expect_in_log("inner_rows.chunk");
        pipeline.catch_up().await;
        let gap = "public.sample has children that are not published: inner_rows.chunk";
        let status = pipeline.run(&["status"]).await.stdout;
        assert_has(&status, &["is not healthy", gap]);
        assert_has(&pipeline.run(&["check"]).await.stdout, &[gap]);
        assert_has(&pipeline.exit_with(15, &["verify"]).await.stderr, &[gap]);
        let excluded = ["verify", "--set=consumer.exclude_tables=inner_rows.*"];
        pipeline.succeed(&excluded).await;
        let cutover = ["cutover", "--verify", "--quiet-period=0"];
        let refused = pipeline.exit_with(8, &cutover).await.stdout;
        let obstacle = refused
            .split_once(" [--accept rows:public.sample]")
            .unwrap()
            .0;

        publisher.run(obstacle.rsplit_once(": ").unwrap().1).await;
        pipeline.catch_up().await;
        pipeline.succeed(&cutover).await;
        assert_eq!(bed.subscriber().await.value("TABLE sample").await, "1");
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn an_extension_keeps_its_own_rows_and_a_namesake_of_the_scheduler_is_replicated() {
        let bed = Bed::bare_with(
            "CREATE SCHEMA cron; CREATE TABLE cron.job (id int PRIMARY KEY);
             CREATE TABLE installed (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
             INSERT INTO installed DEFAULT VALUES; CREATE TABLE queue (id int PRIMARY KEY);
             ALTER EXTENSION plpgsql ADD TABLE installed; ALTER EXTENSION plpgsql ADD TABLE queue",
        )
        .await;
        let publisher = bed.publisher().await;
        publisher
            .run("INSERT INTO cron.job VALUES (1); INSERT INTO queue VALUES (1)")
            .await;
        let mut pipeline = bed
            .pipeline_with(bed.config().text("snapshot", "mode", "initial"))
            .await;
        pipeline.catch_up().await;
        publisher
            .run("INSERT INTO cron.job VALUES (2); INSERT INTO queue VALUES (2)")
            .await;
        let report = pipeline
            .succeed(&["cutover", "--check", "--verify"])
            .await
            .stdout;
        assert_has(
            &report,
            &["their extensions fill them: public.installed, public.queue"],
        );
        let subscriber = bed.subscriber().await;
        for (table, count) in [("cron.job", "2"), ("queue", "2"), ("installed", "1")] {
            assert_eq!(
                subscriber
                    .value(&format!("SELECT count(*) FROM {table}"))
                    .await,
                count
            );
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_copy_with_a_generated_column_omits_the_extensions_own_rows() {
        let bed = Bed::bare_with(
            "CREATE TABLE unit (id int PRIMARY KEY, twice int); INSERT INTO unit VALUES (1, 2);
             ALTER EXTENSION plpgsql ADD TABLE unit;
             UPDATE pg_extension SET extconfig = ARRAY['unit'::regclass::oid],
                 extcondition = ARRAY['WHERE id > 1'] WHERE extname = 'plpgsql'",
        )
        .await;
        bed.run_on_publisher("INSERT INTO unit VALUES (2, 4)").await;
        let subscriber = bed.subscriber().await;
        subscriber
            .run("ALTER TABLE unit DROP twice, ADD twice int GENERATED ALWAYS AS (id * 2) STORED")
            .await;
        let mut pipeline = bed
            .pipeline_with(bed.config().text("snapshot", "mode", "initial"))
            .await;
        pipeline.catch_up().await;
        assert_eq!(subscriber.value("SELECT sum(twice) FROM unit").await, "6");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_export_of_a_table_with_an_unpublished_child_is_not_healthy() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "CREATE TABLE sample (id int PRIMARY KEY); DROP PUBLICATION {PUBLICATION};
                 CREATE PUBLICATION {PUBLICATION} FOR TABLE ONLY sample"
            ))
            .await;
        let pipeline = bed.not_set_up(&alone(&bed));
        pipeline.succeed(&["setup"]).await;
        let mut process = Process::start(&pipeline.config, &["run"]);
        process.expect_in_log("public.chunk");
        pipeline.succeed(&["wait", "--timeout", "55"]).await;
        pipeline.succeed(&["status", "--strict"]).await;

        publisher
            .run("CREATE TABLE chunk () INHERITS (sample); INSERT INTO chunk VALUES (1)")
            .await;
        let status = pipeline.exit_with(4, &["status", "--strict"]).await.stdout;
        let gap = "public.sample has children that are not published: public.chunk";
        assert_has(&status, &["is not healthy", gap]);
        process.terminate().await;
    }
}

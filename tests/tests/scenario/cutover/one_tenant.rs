//! One tenant is cut over while the others write, and a drain does not wait for timers.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::session::Session;
    use walbraid_tests::wait::eventually;

    use crate::ddl::commands::assert_has;
    use crate::ddl::{replicating, with_lanes};

    const CUTOVER: [&str; 3] = ["cutover", "--quiet-period", "0"];
    const IS_WATCHING: &str = "SELECT count(*) > 0 FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'walbraid cutover'
          AND query LIKE '%has uncommitted changes%'";

    /// The UPDATE locks every partition, and changes only that of tenant 2.
    const OTHER_TENANT: &str = "BEGIN; INSERT INTO orders (tenant) VALUES (2);
        UPDATE parts SET n = n + 1 WHERE n >= 100;
        CREATE TABLE other.scratch (id serial); DROP TABLE other.scratch";

    async fn write_as_other_tenant(session: &Session, gid: &str) {
        let prepare = format!("{OTHER_TENANT}; SELECT pg_sleep(0.05); PREPARE TRANSACTION '{gid}'");
        session.run(&prepare).await;
        session.run(&format!("COMMIT PREPARED '{gid}'")).await;
    }

    /// Runs `commit` while a cutover waits for its transaction. Returns the cutover's refusal.
    async fn commit_during_cutover(
        pipeline: &Pipeline,
        publisher: &Session,
        writer: &Session,
        commit: &str,
    ) -> String {
        eventually("the last cutover's session ends", async || {
            !publisher.holds(IS_WATCHING).await
        })
        .await;
        let (outcome, ()) = tokio::join!(pipeline.run(&CUTOVER), async {
            publisher.await_true(IS_WATCHING).await;
            writer.run(commit).await;
        });
        outcome.expect(8).stdout
    }

    #[tokio::test]
    async fn only_the_moving_tenant_must_stop_writing() {
        let bed = Bed::new().await.bare();
        let (publisher, other) = (bed.publisher().await, bed.publisher().await);
        bed.both(
            "CREATE TABLE orders (tenant int, id serial, PRIMARY KEY (tenant, id));
             CREATE TABLE parts (tenant int PRIMARY KEY, n int) PARTITION BY LIST (tenant);
             CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1);
             CREATE TABLE parts_2 PARTITION OF parts FOR VALUES IN (2)",
        )
        .await;
        publisher
            .run(&format!(
                "CREATE SCHEMA other; INSERT INTO parts VALUES (1, 0), (2, 100);
                 DROP PUBLICATION {PUBLICATION};
                 CREATE PUBLICATION {PUBLICATION} FOR TABLE orders WHERE (tenant = 1), parts_1"
            ))
            .await;
        let mut config = with_lanes(replicating(&bed), "total");
        let config = config.set("publisher", "two_phase", true);
        let mut pipeline = bed.pipeline_with(config).await;
        pipeline.catch_up().await;

        other.run(OTHER_TENANT).await;
        // The limit also applies to the drain and the comparison, which must succeed.
        let impatient = [&CUTOVER[..], &["--timeout", "5"]].concat();
        let refusal = pipeline.exit_with(8, &impatient).await.stdout;
        let pid = other.value("SELECT pg_backend_pid()").await;
        assert_has(&refusal, &[&format!("pid {pid} "), "did not end in time"]);
        other.run("ROLLBACK").await;

        // The PREPARE precedes the command, and only its rows decide.
        for (tenant, is_write) in [(2, false), (1, true)] {
            let gid = &bed.name;
            let insert = format!("INSERT INTO orders (tenant) VALUES ({tenant})");
            other
                .run(&format!(
                    "{OTHER_TENANT}; {insert}; PREPARE TRANSACTION '{gid}'"
                ))
                .await;
            // Another obstacle keeps the stream from ending.
            publisher
                .run("CREATE SEQUENCE other.used; SELECT nextval('other.used')")
                .await;
            let commit = format!("COMMIT PREPARED '{gid}'");
            let report = commit_during_cutover(&pipeline, &publisher, &other, &commit).await;
            assert_eq!(report.contains("still takes writes"), is_write, "{report}");
            publisher.run("DROP SEQUENCE other.used").await;
        }

        other
            .run("BEGIN; INSERT INTO orders (tenant) VALUES (1)")
            .await;
        let report = commit_during_cutover(&pipeline, &publisher, &other, "COMMIT").await;
        assert_has(&report, &["changed public.orders"]);

        let is_done = std::cell::Cell::new(false);
        let cut_over = async {
            let outcome = pipeline.run(&CUTOVER).await;
            is_done.set(true);
            outcome
        };
        let (outcome, ()) = tokio::join!(cut_over, async {
            while !is_done.get() {
                write_as_other_tenant(&other, &bed.name).await;
            }
        });
        assert_has(&outcome.expect(0).stdout, &["It is safe", "will not close"]);
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_requested_heartbeat_does_not_wait_for_the_interval() {
        let bed = Bed::new().await.bare();
        let mut config = with_lanes(bed.config(), "dependency");
        config
            .set("producer", "heartbeat_interval_ms", 3_600_000)
            .set("producer", "heartbeat_idle_interval_ms", 3_600_000);
        let mut pipeline = bed.pipeline_with(&config).await;
        // Each request moves the WAL, so each wait needs a new heartbeat.
        for _ in 0..2 {
            pipeline.succeed(&["wait", "--timeout", "60"]).await;
        }
        pipeline.terminate().await;
    }
}

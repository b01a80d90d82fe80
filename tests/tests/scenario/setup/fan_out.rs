//! Several subscribers of one slot and one topic.

use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::oracle;
use walbraid_tests::process::run_under;
use walbraid_tests::text::AssertText;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

/// A further subscriber of a bed's stream, in the database and under the name of another bed.
struct Further {
    pipeline: Pipeline,
    bed: Bed,
}

impl Further {
    async fn of(first: &Bed, change: impl FnOnce(&mut Config) -> &mut Config) -> Self {
        let bed = Bed::new().await.bare();
        bed.run_on_subscriber(TABLE).await;
        let mut config = bed.config();
        config
            .text("publisher", "url", &first.publisher_url)
            .text("publisher", "slot", &first.name)
            .text("kafka", "topic", &first.topic.name);
        Self {
            pipeline: bed.not_set_up(change(&mut config)),
            bed,
        }
    }

    async fn join(&mut self) {
        self.pipeline.succeed(&["setup"]).await;
        self.pipeline.start_consumer();
    }

    async fn assert_equal(&self, first: &Bed) {
        self.pipeline.catch_up().await;
        let (publisher, subscriber) = (first.publisher().await, self.bed.subscriber().await);
        let found = oracle::differences(&publisher, &subscriber, PUBLICATION).await;
        assert!(found.is_empty(), "{found:?}");
    }
}

async fn leave(pipeline: &mut Pipeline, flags: &[&str]) -> String {
    pipeline.terminate_consumer().await;
    pipeline
        .succeed(&[&["teardown", "--yes"], flags].concat())
        .await
        .stdout
}

#[tokio::test]
async fn a_second_subscriber_replays_the_topic_and_outlives_the_first() {
    let bed = Bed::bare_with(TABLE).await;
    let mut first = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    first.catch_up().await;
    let mut second = Further::of(&bed, |config| config).await;
    second.join().await;
    assert!(leave(&mut first, &[]).await.contains("kept slot"));
    publisher.run("INSERT INTO t VALUES (2)").await;
    second.assert_equal(&bed).await;

    first.terminate().await;
    publisher.until_free(&bed.name).await;
    let removed = leave(&mut second.pipeline, &[]).await;
    removed.assert_has(&["removed slot", ".subscribers"]);
    assert!(!bed.topic.exists().await);
}

#[tokio::test]
async fn a_subscriber_that_leaves_keeps_the_export_of_the_others() {
    let bed = Bed::bare_with(TABLE).await;
    let mut config = bed.config();
    config.text("export", "topic_prefix", &bed.name);
    let mut first = bed.pipeline_with(&config).await;
    let mut second = Further::of(&bed, |one| one.text("export", "topic_prefix", &bed.name)).await;
    second.join().await;
    second.pipeline.consumer().await_event("lane_taken").await;
    let said = leave(&mut second.pipeline, &[]).await;
    let again = second.pipeline.succeed(&["teardown"]).await.stdout;
    for said in [said, again] {
        assert!(said.contains("kept export"), "{said}");
        assert!(!said.contains(".export."), "{said}");
    }

    first.terminate().await;
    bed.publisher().await.until_free(&bed.name).await;
    let removed = first.run(&["teardown"]).await.expect(0).stdout;
    removed.assert_has(&[".export.", "removed slot"]);
}

#[tokio::test]
async fn a_hint_names_the_configuration_if_the_default_is_another_subscribers() {
    let bed = Bed::bare_with(TABLE).await;
    let mut first = bed.pipeline().await;
    let mut second = Further::of(&bed, |config| config).await;
    second.join().await;
    let refuse = "ALTER TABLE t ADD CHECK (id > 1)";
    second.bed.run_on_subscriber(refuse).await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    second.pipeline.consumer().stops(27).await;

    let file = &second.pipeline.config;
    let named = format!("walbraid --config {} skip --lsn", file.display());
    for (default, expected) in [
        (&first.config, named.as_str()),
        (file, "walbraid skip --lsn"),
    ] {
        let variables = [("WALBRAID_CONFIG", default.to_str().unwrap())];
        let status = run_under(&variables, file, &["status"]).await.stdout;
        assert!(status.contains(expected), "{status}");
        let wait = run_under(&variables, file, &["wait"]).await.stderr;
        assert!(wait.contains(expected), "{wait}");
    }

    let third = Further::of(&bed, |config| config).await;
    let variables = [("WALBRAID_CONFIG", first.config.to_str().unwrap())];
    let file = &third.pipeline.config;
    let report = run_under(&variables, file, &["setup"]).await.expect(0);
    let named = format!("walbraid --config {} consume", file.display());
    assert!(report.stdout.contains(&named), "{}", report.stdout);
    first.terminate().await;
}

mod long {
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::wait::eventually;

    use super::*;
    use crate::ddl::commands::assert_has;

    fn copying(config: &mut Config) -> &mut Config {
        config.text("snapshot", "mode", "initial")
    }

    async fn await_health(pipeline: &Pipeline) {
        eventually("the stream is healthy", async || {
            pipeline.run(&["status", "--strict"]).await.code == 0
        })
        .await;
    }

    #[tokio::test]
    async fn a_replica_that_stays_is_an_obstacle_and_healthy_only_while_its_server_is_fed() {
        let bed = Bed::bare_with(TABLE).await;
        let other = Bed::new().await.bare();
        other.run_on_subscriber(TABLE).await;
        let mut config = other.config();
        config.text("publisher", "url", &bed.publisher_url);
        let mut replica = other.pipeline_with(&config).await;
        let migration = bed.set_up(&bed.config()).await;
        let mut forward = Process::start(&migration.config, &["run"]);
        migration.catch_up().await;

        let waiver = format!("reader:{}", other.name);
        let refused = migration.run(&["cutover", "--check"]).await.expect(8);
        assert_has(&refused.stdout, &[&waiver, "none of the new server's"]);
        let file = migration.config.with_extension("back.toml");
        let reverse = format!("--reverse={}", file.display());
        let cutover = ["cutover", "--quiet-period=0", &reverse, "--accept", &waiver];
        migration.run(&cutover).await.expect(0);
        assert_eq!(forward.expect_in_log("").end().await, 0);
        let unfed = ["is not healthy: nothing feeds the publisher"];
        assert_has(&replica.run(&["status"]).await.stdout, &unfed);

        let back = Process::start(&file, &["run"]);
        run(&file, &["wait"]).await.expect(0);
        await_health(&replica).await;
        back.terminate().await;
        run(&file, &["teardown", "--yes"]).await.expect(0);
        let status = replica.run(&["status"]).await.stdout;
        assert_has(&status, &unfed);

        let remedy = &status[status.find("SELECT").unwrap()..];
        let (remedy, _) = remedy.split_once(';').unwrap();
        bed.run_on_publisher(remedy).await;
        await_health(&replica).await;
        replica.terminate().await;
    }

    #[tokio::test]
    async fn each_subscriber_is_migrated_by_itself_and_only_one_is_cut_over() {
        let bed = Bed::bare_with(TABLE).await;
        let mut first = bed.pipeline().await;
        let mut second = Further::of(&bed, |config| config).await;
        second.join().await;
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        second.assert_equal(&bed).await;
        publisher
            .run(
                "ALTER TABLE t ADD r float8 NOT NULL DEFAULT random(), ADD UNIQUE (r);
                 CREATE TABLE added (id serial PRIMARY KEY); INSERT INTO added DEFAULT VALUES;
                 INSERT INTO t VALUES (2);
                 CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM t",
            )
            .await;
        let cutover = ["cutover", "--verify", "--quiet-period=0", "--accept=reader"];
        for pipeline in [&mut first, &mut second.pipeline] {
            pipeline.consumer().expect_event("table_out_of_sync");
            pipeline.consumer().stops(26).await;
            let refused = pipeline.exit_with(4, &cutover).await.stdout;
            assert!(refused.contains("schema:public.added"), "{refused}");
            pipeline.succeed(&["schema", "apply", "--yes"]).await;
            pipeline.spawn_consumer().expect_event("table_out_of_sync");
            pipeline.catch_up().await;
        }
        second.assert_equal(&bed).await;
        let report = second.pipeline.succeed(&cutover).await.stdout;
        assert_eq!(report.matches("[--accept reader:").count(), 1, "{report}");
        let refusal = first.run(&cutover).await.expect(8).stdout;
        assert_has(&refusal, &["its clients are on another server"]);
        let work = "INSERT INTO added DEFAULT VALUES RETURNING concat(id, (TABLE total))";
        assert_eq!(second.bed.subscriber().await.value(work).await, "22");
        first.terminate().await;
        second.pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_migration_reaches_each_subscriber_except_for_excluded_tables() {
        fn replicating(config: &mut Config) -> &mut Config {
            copying(config).text("ddl", "mode", "replicate")
        }
        let bed = Bed::bare_with(TABLE).await;
        let mut first = bed.pipeline_with(replicating(&mut bed.config())).await;
        let mut second = Further::of(&bed, |config| {
            replicating(config).text("consumer", "exclude_tables", "u")
        })
        .await;
        second.join().await;
        let publisher = bed.publisher().await;
        publisher
            .run(
                "INSERT INTO t VALUES (1); ALTER TABLE t ADD r float8 DEFAULT random();
                 CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)",
            )
            .await;
        first.catch_up().await;
        publisher
            .run("CREATE TABLE v (id int PRIMARY KEY); INSERT INTO v VALUES (1)")
            .await;
        first.run(&["verify"]).await.expect(0);
        leave(&mut first, &[]).await;
        publisher
            .run("ALTER TABLE u ADD a int; ALTER TABLE t RENAME r TO s; INSERT INTO t VALUES (2)")
            .await;
        second.pipeline.catch_up().await;
        let subscriber = second.bed.subscriber().await;
        let rows = "SELECT id, s FROM t ORDER BY 1";
        assert_eq!(subscriber.rows(rows).await, publisher.rows(rows).await);
        assert!(subscriber.holds("SELECT to_regclass('u') IS NULL").await);
        first.terminate().await;
        second.pipeline.terminate().await;
    }

    #[tokio::test]
    async fn subscribers_have_their_own_group_tables_and_pace() {
        let bed = Bed::bare_with(&format!("{TABLE}; CREATE TABLE u (id int)")).await;
        let mut first = bed
            .pipeline_with(bed.config().text("kafka", "group.id", &bed.name))
            .await;
        let publisher = bed.publisher().await;
        publisher
            .run("INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)")
            .await;
        first.catch_up().await;
        let mut second = Further::of(&bed, |config| {
            copying(config).text("consumer", "exclude_tables", "u")
        })
        .await;
        let taken = format!("kafka.group.id={}", bed.name);
        let refused = second.pipeline.fail(19, &["setup", "--set", &taken]).await;
        assert!(refused.contains("kafka.group.id"), "{refused}");
        second.pipeline.succeed(&["check"]).await;
        first.terminate_consumer().await;

        let subscriber = second.bed.subscriber().await;
        for rows in [2, 3] {
            second.join().await;
            second.pipeline.catch_up().await;
            publisher
                .run(&format!(
                    "INSERT INTO t VALUES ({rows}); INSERT INTO u VALUES (2)"
                ))
                .await;
            second.pipeline.catch_up().await;
            subscriber
                .assert_true(&format!("SELECT count(*) = {rows} FROM t"))
                .await;
            assert!(leave(&mut second.pipeline, &[]).await.contains("kept slot"));
            subscriber.run("TRUNCATE t").await;
        }
        first.start_consumer();
        first.catch_up_equal(&bed).await;

        first.terminate_producer().await;
        publisher.until_free(&bed.name).await;
        publisher.run("CREATE PUBLICATION part FOR TABLE t").await;
        let joined = second
            .pipeline
            .run(&["setup", "--set", "publisher.publication=part"])
            .await;
        assert!(
            joined
                .expect(0)
                .stderr
                .contains("differs from the producer's")
        );
        for command in ["setup", "check"] {
            second.pipeline.succeed(&[command]).await;
        }
        assert!(
            leave(&mut first, &["--all-subscribers"])
                .await
                .contains("removed slot")
        );
        second.pipeline.succeed(&["teardown"]).await;
    }

    #[tokio::test]
    async fn only_a_fresh_copy_can_join_a_topic_that_has_lost_its_start() {
        let bed = Bed::bare_with(TABLE).await;
        let mut first = bed.pipeline().await;
        let publisher = bed.publisher().await;
        for sql in [
            "INSERT INTO t VALUES (1)",
            "COMMENT ON TABLE t IS 'causes a heartbeat'",
        ] {
            publisher.run(sql).await;
            first.catch_up().await;
        }
        let end = bed.topic.end_after(1).await;
        publisher.run("COMMENT ON TABLE t IS NULL").await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_lsn()").await)
            .await;
        first.catch_up().await;
        bed.topic.delete_before(end - 1).await;
        let mut second = Further::of(&bed, copying).await;
        second
            .pipeline
            .fail(34, &["setup", "--set", "snapshot.mode=never"])
            .await;
        second.join().await;
        second.assert_equal(&bed).await;
        publisher.run("INSERT INTO t VALUES (2)").await;
        second.assert_equal(&bed).await;
        second.pipeline.terminate().await;
        first.terminate().await;

        let mut roster = bed.topic.clone();
        roster.name += ".subscribers";
        roster.delete().await;
        eventually("the topic is deleted", async || !roster.exists().await).await;
        publisher.until_free(&bed.name).await;
        let refused = first.run(&["teardown", "--yes"]).await.stderr;
        assert!(refused.contains("the slot is shared"), "{refused}");
        let forced = first.run(&["teardown", "--yes", "--all-subscribers"]).await;
        assert!(forced.expect(0).stdout.contains("removed slot"));
    }

    #[tokio::test]
    async fn a_subscriber_joins_between_prepare_and_commit() {
        for (lanes, order) in [(1, "total"), (3, "total"), (3, "dependency")] {
            let bed = Bed::bare_with(TABLE).await;
            let mut config = bed.config();
            config
                .set("publisher", "two_phase", true)
                .set("kafka", "partitions", lanes)
                .text("lanes", "key", "id");
            let mut first = bed.pipeline_with(&config).await;
            let mut copied =
                Further::of(&bed, |config| copying(config).text("lanes", "order", order)).await;
            let mut replayed =
                Further::of(&bed, |config| config.text("lanes", "order", order)).await;
            let (publisher, name) = (bed.publisher().await, &bed.name);
            publisher.run("INSERT INTO t VALUES (3)").await;
            first.catch_up().await;
            if lanes == 1 {
                let prepare = format!("BEGIN; CREATE TABLE u (); PREPARE TRANSACTION '{name} ddl'");
                publisher.run(&prepare).await;
                let refused = copied.pipeline.fail(2, &["setup"]).await;
                assert!(refused.contains("may change the published"), "{refused}");
                publisher
                    .run(&format!("ROLLBACK PREPARED '{name} ddl'"))
                    .await;
            }
            for id in [1, 2] {
                publisher
                    .run(&format!(
                        "BEGIN; INSERT INTO t VALUES ({id}); PREPARE TRANSACTION '{name} {id}'"
                    ))
                    .await;
            }
            bed.until_confirmed(&publisher.value("SELECT pg_current_wal_lsn()").await)
                .await;
            copied.join().await;
            publisher.run(&format!("COMMIT PREPARED '{name} 1'")).await;
            publisher
                .run(&format!("ROLLBACK PREPARED '{name} 2'"))
                .await;
            replayed.join().await;
            copied.assert_equal(&bed).await;
            for id in 4..10 {
                publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
            }
            for further in [&mut copied, &mut replayed] {
                further.assert_equal(&bed).await;
                further.pipeline.terminate().await;
            }
            first.terminate().await;
        }
    }
}

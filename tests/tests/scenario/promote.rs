//! `promote` makes a subscriber writable without its publisher, and says what is missing.

mod delay;

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::wait::eventually;

const SHOP: &str = "
CREATE TABLE orders (id serial PRIMARY KEY);
CREATE TABLE items (id int PRIMARY KEY REFERENCES orders);
INSERT INTO orders VALUES (0); INSERT INTO items VALUES (0)";

const ORDER: &str = "WITH o AS (INSERT INTO orders DEFAULT VALUES RETURNING id)
                     INSERT INTO items SELECT id FROM o";

const COUNTS: &str = "SELECT ((SELECT count(*) FROM orders), (SELECT count(*) FROM items))";

pub(crate) fn replicate_everything(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .text("snapshot", "mode", "initial")
        .text("ddl", "mode", "replicate")
        .text("sequences", "mode", "replicate");
    config
}

/// Copies the publisher's schema and rows, and leaves both processes running.
pub(crate) async fn start(bed: &Bed, config: &Config) -> Pipeline {
    let mut pipeline = bed.not_set_up(config);
    pipeline.succeed(&["setup", "--create-schema=all"]).await;
    pipeline.start();
    pipeline.catch_up().await;
    pipeline
}

/// Waits until the topic has all that the publisher has committed.
pub(crate) async fn await_topic(bed: &Bed) {
    let lsn = bed
        .publisher()
        .await
        .value("SELECT pg_current_wal_lsn()")
        .await;
    bed.until_confirmed(&lsn).await;
}

async fn stop_producer(bed: &Bed, pipeline: &mut Pipeline) {
    await_topic(bed).await;
    pipeline.terminate_producer().await;
}

async fn await_value(session: &Session, select: &str, expected: &str) {
    eventually(select, async || session.value(select).await == expected).await;
}

/// Promotes without a publisher, and returns the report.
async fn promote(bed: &Bed, pipeline: &Pipeline, options: &[&str], code: i32) -> Value {
    let lost = bed.lose_publisher();
    let command = [&["promote", "--json", &lost], options].concat();
    pipeline.exit_with(code, &command).await.json()
}

fn list_obstacles(report: &Value) -> Vec<String> {
    let describe = |one: &Value| {
        let name = one["name"].as_str().unwrap_or_default();
        format!("{}:{name}", one["kind"].as_str().unwrap())
    };
    report["obstacles"]
        .as_array()
        .unwrap()
        .iter()
        .map(describe)
        .collect()
}

#[tokio::test]
async fn large_objects_and_scheduled_jobs_are_obstacles() {
    let bed = Bed::bare_with("CREATE TABLE files (id int PRIMARY KEY, content text)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_in_log("cron.job");
    pipeline.catch_up().await;
    promote(&bed, &pipeline, &["--check"], 0).await;

    // The subscriber knows pg_cron only by the name of its published table.
    bed.run_on_publisher(
        "INSERT INTO files VALUES (1, lo_from_bytea(0, 'text'));
             CREATE SCHEMA cron; CREATE TABLE cron.job (jobid int PRIMARY KEY)",
    )
    .await;
    eventually("the inventory arrives", async || {
        let rehearsal = pipeline.run(&["promote", "--check", "--json"]).await;
        let obstacles = list_obstacles(&rehearsal.stdout.parse().unwrap());
        obstacles == ["large-objects:", "job:"]
    })
    .await;
    pipeline.terminate().await;
    promote(&bed, &pipeline, &[], 8).await;
    let waivers = ["--accept=large-objects", "--accept=job"];
    promote(&bed, &pipeline, &waivers, 0).await;
}

#[tokio::test]
async fn a_backlog_is_applied_and_the_subscriber_is_fenced() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run(SHOP).await;
    publisher
        .run(
            "CREATE SEQUENCE invoice; CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM items",
        )
        .await;
    let mut pipeline = start(&bed, &replicate_everything(&bed)).await;
    let refusal = pipeline.fail(2, &["promote"]).await;
    assert!(refusal.contains("walbraid cutover"), "{refusal}");
    let rehearsal = promote(&bed, &pipeline, &["--check"], 0).await;
    assert_eq!(
        (&rehearsal["passed"], &rehearsal["safe"]),
        (&json!(true), &json!(false))
    );

    pipeline.terminate_consumer().await;
    for _ in 0..20 {
        publisher.run(ORDER).await;
    }
    stop_producer(&bed, &mut pipeline).await;
    publisher
        .run("SELECT nextval('invoice'); INSERT INTO orders VALUES (-7)")
        .await;
    let report = promote(&bed, &pipeline, &[], 0).await;
    assert_eq!(
        (&report["safe"], &report["transactions_beyond"]),
        (&json!(true), &json!(0))
    );
    assert!(report["complete_time"].is_string(), "{report}");
    assert_eq!(subscriber.value(COUNTS).await, "(21,21)");
    assert_eq!(subscriber.value("TABLE total").await, "21");
    assert!(subscriber.holds("SELECT nextval('invoice') > 1000").await);
    subscriber.run(ORDER).await;

    // The publisher comes back.
    pipeline.start_producer();
    stop_producer(&bed, &mut pipeline).await;
    let refusal = pipeline.fail(31, &["consume"]).await;
    assert!(refusal.contains("has been promoted"), "{refusal}");
    let state = "SELECT (last_value, (TABLE total), (SELECT min(id) FROM orders)) FROM invoice";
    let before = subscriber.value(state).await;
    let repeated = pipeline.succeed(&["promote"]).await.stdout;
    assert_eq!(subscriber.value(state).await, before);
    let (_, command) = repeated.split_once("`walbraid ").unwrap();
    let command = Vec::from_iter(command.split('`').next().unwrap().split(' '));
    let lost = pipeline.succeed(&command).await.stdout;
    assert!(
        lost.contains("id=-7") && lost.matches("INSERT").count() == 1,
        "{lost}"
    );
}

mod long {
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;

    use super::*;

    #[tokio::test]
    async fn parked_changes_are_applied_or_named() {
        // The open transaction would hold up the copies of other tests.
        let bed = Bed::on(Stack::exclusive().await).await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher.run(SHOP).await;
        publisher
            .run("CREATE UNLOGGED TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)")
            .await;
        let mut pipeline = start(&bed, &replicate_everything(&bed)).await;
        let open = bed.publisher().await;
        open.run("BEGIN; SELECT pg_current_xact_id()").await;
        publisher
            .run("ALTER TABLE items ADD token uuid DEFAULT gen_random_uuid()")
            .await;
        publisher.run("ALTER TABLE late SET LOGGED").await;
        for _ in 0..20 {
            publisher.run(ORDER).await;
        }
        await_value(&subscriber, COUNTS, "(21,1)").await;
        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        stop_producer(&bed, &mut pipeline).await;

        let report = promote(&bed, &pipeline, &[], 8).await;
        pipeline.consumer().stops(31).await;
        assert_eq!(subscriber.value(COUNTS).await, "(21,21)");
        let obstacles = list_obstacles(&report);
        assert!(
            obstacles.contains(&"mark:public.items".to_owned()),
            "{report:#}"
        );
        assert!(
            obstacles.iter().any(|one| one.ends_with(":public.late")),
            "{report:#}"
        );
        pipeline.succeed(&["mark-synced", "public.items"]).await;
        let waivers = ["--accept=copy:public.late", "--accept=mark:public.late"];
        promote(&bed, &pipeline, &waivers, 0).await;
        assert_eq!(subscriber.value(COUNTS).await, "(21,21)");
        subscriber.run(ORDER).await;
    }

    #[tokio::test]
    async fn a_first_copy_that_never_ran_is_an_obstacle_and_teardown_names_its_table() {
        let bed = Bed::new().await.bare();
        bed.run_on_publisher(SHOP).await;
        let pipeline = bed.not_set_up(&replicate_everything(&bed));
        pipeline.succeed(&["setup", "--create-schema=all"]).await;
        let obstacles = list_obstacles(&promote(&bed, &pipeline, &[], 8).await);
        assert_eq!(obstacles[..2], ["copy:public.items", "copy:public.orders"]);
        assert!(obstacles[2].starts_with("deferred:"), "{obstacles:?}");
        let teardown = pipeline
            .succeed(&["teardown", "--without-slot", "--yes"])
            .await;
        teardown.stderr.assert_has(&["parked: public.items"]);
    }

    #[tokio::test]
    async fn each_prepared_transaction_needs_a_decision_even_without_kafka() {
        let bed = Bed::on(Stack::exclusive().await).await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher.run(SHOP).await;
        let mut config = replicate_everything(&bed);
        config
            .set("publisher", "two_phase", true)
            .set("kafka", "partitions", 2);
        let mut pipeline = start(&bed, &config).await;
        let gids = ["rows", "schema", "it's dropped"].map(|name| format!("{} {name}", bed.name));
        let create = "CREATE TABLE added (id serial PRIMARY KEY); INSERT INTO added DEFAULT VALUES";
        for (gid, sql) in gids.iter().zip([ORDER, create, ORDER]) {
            let gid = gid.replace('\'', "''");
            publisher
                .run(&format!("BEGIN; {sql}; PREPARE TRANSACTION '{gid}'"))
                .await;
        }
        pipeline.finish().await;

        let no_kafka = "--set=kafka.bootstrap.servers=127.0.0.1:1";
        let refusal = pipeline
            .run(&["promote", &bed.lose_publisher(), no_kafka])
            .await;
        refusal.stderr.assert_has(&["--without-kafka"]);
        let mut options = vec![no_kafka, "--without-kafka"];
        let report = promote(&bed, &pipeline, &options, 8).await;
        assert_eq!(
            list_obstacles(&report),
            gids.each_ref().map(|gid| format!("prepared:{gid}"))
        );
        options.extend([
            "--commit-prepared",
            &gids[1],
            "--rollback-prepared",
            &gids[2],
        ]);
        let report = promote(&bed, &pipeline, &options, 8).await;
        assert_eq!(list_obstacles(&report), [format!("prepared:{}", gids[0])]);
        options.extend(["--commit-prepared", &gids[0]]);
        promote(&bed, &pipeline, &options, 0).await;
        assert_eq!(subscriber.value(COUNTS).await, "(2,2)");
        subscriber
            .run(&format!("{ORDER}; INSERT INTO added DEFAULT VALUES"))
            .await;
        assert_eq!(subscriber.value("SELECT count(*) FROM added").await, "2");
        for gid in gids {
            let gid = gid.replace('\'', "''");
            publisher.run(&format!("ROLLBACK PREPARED '{gid}'")).await;
        }
    }

    #[tokio::test]
    async fn a_lane_that_is_behind_is_a_gap_until_the_topic_fills_it() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (tenant int PRIMARY KEY, v int)")
            .await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 4)
            .text("lanes", "order", "dependency")
            .text("lanes", "key", "tenant")
            .set("consumer", "lock_timeout_ms", 0);
        let mut pipeline = bed.pipeline_with(&config).await;
        publisher
            .run("INSERT INTO t SELECT generate_series(0, 15), 0")
            .await;
        pipeline.catch_up().await;
        let blocker = bed.subscriber().await;
        blocker
            .run("BEGIN; SELECT FROM t WHERE tenant = 0 FOR UPDATE")
            .await;
        for tenant in 0..16 {
            publisher
                .run(&format!("UPDATE t SET v = 1 WHERE tenant = {tenant}"))
                .await;
        }
        await_value(&subscriber, "SELECT max(v) FROM t", "1").await;
        stop_producer(&bed, &mut pipeline).await;
        pipeline.consumer().expect_in_log("");

        let report = promote(&bed, &pipeline, &["--without-kafka"], 8).await;
        assert_eq!(list_obstacles(&report), ["gap:"]);
        pipeline.consumer().stops(31).await;
        blocker.run("ROLLBACK").await;
        promote(&bed, &pipeline, &[], 0).await;
        bed.assert_equal().await;
    }

    #[tokio::test]
    async fn a_killed_promotion_continues_and_only_resync_all_lifts_the_fence() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher.run(SHOP).await;
        let mut pipeline = start(&bed, &replicate_everything(&bed)).await;
        pipeline.terminate_consumer().await;
        publisher.run(ORDER).await;
        await_topic(&bed).await;
        let blocker = bed.subscriber().await;
        blocker.run("BEGIN; LOCK items").await;
        let mut first = Process::start(&pipeline.config, &["promote", "--force"]);
        let waiting =
            "SELECT bool_or(NOT granted) FROM pg_locks WHERE relation = 'items'::regclass";
        await_value(&subscriber, waiting, "t").await;
        pipeline.fail(31, &["promote"]).await;
        first.expect_in_log("");
        first.kill().await;
        blocker.run("ROLLBACK").await;
        pipeline.succeed(&["promote"]).await;
        assert_eq!(subscriber.value(COUNTS).await, "(2,2)");

        subscriber.run(ORDER).await;
        for command in [
            &["resync", "items"][..],
            &["verify", "--repair"],
            &["schema", "apply"],
        ] {
            pipeline.fail(31, &[command, &["--yes"]].concat()).await;
        }
        let question = pipeline.fail(2, &["resync", "--all"]).await;
        assert!(question.contains("has been promoted"), "{question}");
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        pipeline.start_consumer();
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn a_plain_role_promotes_and_sequences_follow_their_rows() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        let name = &bed.name;
        let schema = "CREATE TABLE t (id serial PRIMARY KEY);
            CREATE TABLE tiny (id smallserial PRIMARY KEY CHECK (id < 500));
            CREATE TABLE down (id int GENERATED BY DEFAULT AS IDENTITY (INCREMENT -2) PRIMARY KEY);
            CREATE SEQUENCE invoice";
        publisher.run(schema).await;
        subscriber
            .run(&format!(
                "CREATE USER {name} IN ROLE auth_trust;
                 GRANT SET ON PARAMETER session_replication_role TO {name};
                 ALTER DATABASE {name} OWNER TO {name}; SET ROLE {name}; {schema}"
            ))
            .await;
        let mut config = bed.config();
        let url = bed
            .subscriber_url
            .replace("//postgres@", &format!("//{name}@"));
        let mut pipeline = bed.set_up(config.text("subscriber", "url", &url)).await;
        pipeline.start_producer();
        let inserts =
            ["t", "tiny", "down"].map(|table| format!("INSERT INTO {table} DEFAULT VALUES;"));
        publisher.run(&inserts.concat().repeat(30)).await;
        stop_producer(&bed, &mut pipeline).await;
        let report = promote(&bed, &pipeline, &[], 8).await;
        assert_eq!(list_obstacles(&report), ["sequence:public.invoice"]);
        promote(&bed, &pipeline, &["--accept=sequence:public.invoice"], 0).await;
        subscriber.run(&inserts.concat().repeat(400)).await;
        subscriber
            .assert_true("SELECT bool_and(id % 2 = -1) FROM down")
            .await;
    }

    #[tokio::test]
    async fn computed_defaults_and_views_behind_functions_are_current_after_a_promotion() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run(
                "CREATE SEQUENCE s;
                 CREATE TABLE t (id text PRIMARY KEY DEFAULT 'A' || nextval('s'));
                 CREATE FUNCTION f() RETURNS int8 LANGUAGE plpgsql
                     AS 'BEGIN RETURN (SELECT * FROM public.late); END';
                 CREATE MATERIALIZED VIEW early AS SELECT f() WITH NO DATA;
                 CREATE MATERIALIZED VIEW late AS SELECT (SELECT count(*) FROM t) WITH NO DATA",
            )
            .await;
        let mut pipeline = start(&bed, &replicate_everything(&bed)).await;
        subscriber.run("REFRESH MATERIALIZED VIEW late").await;
        pipeline.terminate_consumer().await;
        // No poll can come between the rows and the target.
        stop_producer(&bed, &mut pipeline).await;
        publisher.run("REFRESH MATERIALIZED VIEW late").await;
        publisher
            .run("INSERT INTO t SELECT FROM generate_series(1, 5000)")
            .await;
        let target = publisher.value("SELECT clock_timestamp()").await;
        publisher.run("DELETE FROM t; SELECT setval('s', 1)").await;
        pipeline.start_producer();
        stop_producer(&bed, &mut pipeline).await;
        promote(&bed, &pipeline, &["--until", &target], 0).await;
        assert_eq!(subscriber.value("TABLE early").await, "5000");
        subscriber.run("INSERT INTO t DEFAULT VALUES").await;
        let check = pipeline.run(&["check"]).await;
        check.stdout.assert_has(&["has been promoted"]);
    }

    #[tokio::test]
    async fn a_mistake_in_a_partition_is_found_and_an_interrupted_promotion_keeps_its_target() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
             CREATE TABLE p PARTITION OF t DEFAULT",
        )
        .await;
        let mut pipeline = bed.set_up(&bed.config()).await;
        pipeline.start_producer();
        publisher.run("INSERT INTO t VALUES (1)").await;
        publisher.run("DELETE FROM t").await;
        stop_producer(&bed, &mut pipeline).await;
        let found = pipeline
            .run(&["tail", "--table=t", "--operation=delete", "--json"])
            .await;
        let mistake: Value = serde_json::from_str(&found.expect(0).stdout).unwrap();
        for future in ["2999-01-01T00:00:00Z", "FFFF/0"] {
            let refusal = pipeline.fail(2, &["promote", "--until", future]).await;
            assert!(refusal.contains("future"), "{refusal}");
        }

        subscriber.run("BEGIN; LOCK t").await;
        let lsn = mistake["commit_lsn"].as_str().unwrap();
        let interrupted = Process::start(&pipeline.config, &["promote", "--until", lsn]);
        let waits = "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted
                     AND relation IN ('p'::regclass, 't'::regclass)";
        await_value(&subscriber, waits, "t").await;
        interrupted.kill().await;
        subscriber.run("COMMIT").await;
        promote(&bed, &pipeline, &[], 0).await;
        assert_eq!(subscriber.value("TABLE t").await, "1");
    }
}

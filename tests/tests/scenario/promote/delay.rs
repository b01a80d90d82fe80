//! A delayed subscriber stays behind, and `--until` stops it just before a mistake.

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::eventually;
use walbraid_tests::workspace::walbraid;

use crate::promote::{await_topic, replicate_everything, start};

const GUIDE: &str = include_str!("../../../../docs/guides/delay.md");

/// The first shell block after a heading of the guide.
fn read_commands(heading: &str) -> &'static str {
    let (_, section) = GUIDE.split_once(heading).unwrap();
    section
        .split_once("```sh\n")
        .unwrap()
        .1
        .split_once("```")
        .unwrap()
        .0
}

async fn read_status(pipeline: &Pipeline) -> Value {
    pipeline.succeed(&["status", "--json"]).await.json()
}

#[tokio::test]
async fn the_guide_recovers_a_dropped_table_from_a_delayed_subscriber() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run("CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES")
        .await;
    let mut config = replicate_everything(&bed);
    let mut pipeline = start(&bed, &config).await;
    pipeline.terminate_consumer().await;
    config
        .text("consumer", "delay", "1h")
        .write(&pipeline.config);
    pipeline.start_consumer();
    publisher
        .run("INSERT INTO orders SELECT generate_series(2, 50)")
        .await;
    publisher.run("DROP TABLE orders").await;
    publisher
        .run("CREATE TABLE later (id int PRIMARY KEY)")
        .await;
    await_topic(&bed).await;
    pipeline.reason_of("running").await;
    let status = read_status(&pipeline).await;
    assert_eq!(
        (&status["health"], &status["lanes"][0]["lag_ms"]),
        (&"healthy".into(), &0.into())
    );
    assert_eq!(subscriber.value("SELECT count(*) FROM orders").await, "1");
    pipeline.succeed(&["check"]).await;
    for command in [&["verify"][..], &["cutover"], &["schema", "apply", "--yes"]] {
        let refusal = pipeline.fail(2, command).await;
        assert!(refusal.contains("To lift the delay"), "{refusal}");
    }
    pipeline.fail(31, &["consume", "--until=FF/0"]).await;

    pipeline.terminate_consumer().await;
    let (client, program) = (Client::find("pg_dump").await, walbraid());
    let variables = [
        ("PROGRAM", program.to_str().unwrap()),
        ("CONFIG", pipeline.config.to_str().unwrap()),
        ("PUBLISHER", &bed.publisher_url),
        ("SUBSCRIBER", &bed.subscriber_url),
    ];
    let follow = async |commands: &str| {
        let script = commands.replace("walbraid ", "\"$PROGRAM\" ");
        // The harness's variables would override keys of the configuration.
        let script = format!("unset ${{!WALBRAID_@}}; export WALBRAID_CONFIG=$CONFIG; {script}");
        client.shell(&script, &variables).await.expect(0).stdout
    };
    let found = follow(&read_commands("## Undo a mistake").replace("2026-", "2020-")).await;
    found.assert_has(&["DROP TABLE"]);
    found.assert_lacks(&["INSERT"]);
    let lsn = found.split('"').nth(1).unwrap();
    follow(&read_commands("### Bring the rows back").replace("0/5A3C1ED8", lsn)).await;
    follow(read_commands("#### Restore a dropped table")).await;
    assert_eq!(publisher.value("SELECT count(*) FROM orders").await, "50");
    subscriber
        .assert_true("SELECT to_regclass('later') IS NULL")
        .await;

    config
        .text("consumer", "delay", "0")
        .write(&pipeline.config);
    pipeline.start_consumer();
    pipeline.catch_up_equal(&bed).await;
    pipeline.fail(2, &["promote", "--until", lsn]).await;
    pipeline.terminate().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn each_transaction_is_applied_after_the_delay_and_the_topic_must_outlast_it() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY, at timestamptz DEFAULT now())")
            .await;
        subscriber
            .run("ALTER TABLE t ADD arrived timestamptz DEFAULT clock_timestamp()")
            .await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 3)
            .text("lanes", "order", "dependency")
            .text("consumer", "delay", "3s");
        let mut pipeline = bed.pipeline_with(&config).await;
        for id in 0..30 {
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
        }
        let waited = pipeline.succeed(&["wait"]).await.stderr;
        assert!(waited.contains("To lift the delay"), "{waited}");
        let is_late = "SELECT count(*) = 30 AND min(arrived - at) >= '3 s' FROM t";
        subscriber.assert_true(is_late).await;

        pipeline.terminate_consumer().await;
        publisher.run("INSERT INTO t VALUES (30)").await;
        eventually("the lag exceeds the delay", async || {
            let status = read_status(&pipeline).await;
            let mut lanes = status["lanes"].as_array().unwrap().iter();
            lanes.any(|lane| lane["lag_ms"].as_u64() > Some(0))
        })
        .await;
        bed.topic.configure("retention.ms", "3600000").await;
        eventually("check refuses the retention", async || {
            let check = pipeline.run(&["check", "--set=consumer.delay=2h"]).await;
            check.code != 0 && check.stdout.contains("delay is 2h")
        })
        .await;
        let two_way = "--set=publisher.origin=none";
        let refusal = pipeline.exit_with(2, &["consume", two_way]).await.stderr;
        assert!(refusal.contains("consumer.delay"), "{refusal}");
        let refusal = pipeline
            .fail(2, &["promote", two_way, "--set=consumer.delay=0"])
            .await;
        assert!(refusal.contains("walbraid help two-way"), "{refusal}");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_time_stops_all_lanes_before_the_same_transaction() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (tenant int PRIMARY KEY)").await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 4)
            .text("lanes", "order", "dependency")
            .text("lanes", "key", "tenant")
            .text("consumer", "delay", "1h");
        let mut pipeline = bed.pipeline_with(&config).await;
        let mut times = Vec::new();
        for tenant in 0..40 {
            times.push(publisher.value("SELECT clock_timestamp()").await);
            publisher
                .run(&format!("INSERT INTO t VALUES ({tenant})"))
                .await;
        }
        publisher.run("DELETE FROM t").await;
        stop_when_read(&bed, &mut pipeline).await;
        let range = ["tail", "--since", &times[3], "--until", &times[9], "--json"];
        assert_eq!(pipeline.succeed(&range).await.stdout.lines().count(), 6);
        let mistake = pipeline
            .succeed(&["tail", "--operation=DELETE", "--json"])
            .await
            .json();

        let rows = "SELECT (count(*), max(tenant)) FROM t";
        for _ in 0..2 {
            pipeline.succeed(&["consume", "--until", &times[17]]).await;
            assert_eq!(subscriber.value(rows).await, "(17,16)");
        }
        pipeline.fail(2, &["consume", "--until", &times[16]]).await;
        pipeline
            .exit_with(2, &["promote", "--until", "2026-05-01 08:30"])
            .await;
        let lsn = mistake["commit_lsn"].as_str().unwrap();
        pipeline.succeed(&["promote", "--until", lsn]).await;
        assert_eq!(subscriber.value(rows).await, "(40,39)");
    }

    #[tokio::test]
    async fn a_target_beyond_the_topic_is_a_gap_until_the_producer_has_written_it() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.set_up(&bed.config()).await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let now = publisher.value("SELECT clock_timestamp()").await;
        let report = pipeline
            .exit_with(8, &["promote", "--until", &now])
            .await
            .stdout;
        assert!(report.contains("[--accept gap]"), "{report}");
        publisher.run("DELETE FROM t").await;
        pipeline.start_producer();
        stop_when_read(&bed, &mut pipeline).await;
        pipeline.succeed(&["promote", "--until", &now]).await;
        assert_eq!(subscriber.value("TABLE t").await, "1");
    }

    #[tokio::test]
    async fn a_table_whose_copy_is_unfinished_is_not_at_the_target() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let mut pipeline = bed
            .set_up(bed.config().text("snapshot", "mode", "initial"))
            .await;
        let target = publisher.value("SELECT clock_timestamp()").await;
        publisher.run("DELETE FROM t").await;
        pipeline.start_producer();
        stop_when_read(&bed, &mut pipeline).await;
        let refusal = pipeline.fail(4, &["consume", "--until", &target]).await;
        assert!(refusal.contains("not at the target: public.t"), "{refusal}");
    }

    #[tokio::test]
    async fn a_forwarded_transaction_with_an_old_time_does_not_hide_an_applied_mistake() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.pipeline_with(&bed.config()).await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let before = publisher.value("SELECT clock_timestamp()").await;
        publisher.run("DELETE FROM t").await;
        let (forwarder, origin) = (bed.publisher().await, &bed.name);
        for statement in [
            format!("SELECT pg_replication_origin_create('{origin}')"),
            format!("SELECT pg_replication_origin_session_setup('{origin}')"),
            "BEGIN; SELECT pg_replication_origin_xact_setup('1/1', now() - interval '2 days');
             INSERT INTO t VALUES (2); COMMIT"
                .to_owned(),
            "SELECT pg_replication_origin_session_reset()".to_owned(),
            format!("SELECT pg_replication_origin_drop('{origin}')"),
        ] {
            forwarder.run(&statement).await;
        }
        pipeline.catch_up().await;
        let after = publisher.value("SELECT clock_timestamp()").await;
        pipeline.terminate_consumer().await;
        publisher.run("INSERT INTO t VALUES (3)").await;
        stop_when_read(&bed, &mut pipeline).await;

        let assert_past = async |command: &str| {
            let refusal = pipeline.fail(2, &[command, "--until", &before]).await;
            assert!(refusal.contains("already past the target"), "{refusal}");
        };
        assert_past("consume").await;
        assert_past("promote").await;
        let promote = ["promote", "--until", &after];
        pipeline.succeed(&promote).await;
        assert_eq!(subscriber.value("SELECT array_agg(id) FROM t").await, "{2}");
        // A sealed promotion is checked too.
        assert_past("promote").await;
    }

    async fn stop_when_read(bed: &Bed, pipeline: &mut Pipeline) {
        await_topic(bed).await;
        pipeline.terminate().await;
    }
}

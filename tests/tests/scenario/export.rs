//! The export: its events, its commands, and its place beside subscribers.
//!
//! These tests read JSON events. `debezium` compares the formats with the real connector.

mod again;
mod broker_limits;
mod catch_up;
mod defaults;
mod derived_columns;
mod exactly_once;
mod expiry;
mod keys;
mod late_requests;
mod lost_events;
mod migrations;
mod other_cluster;
mod outbox;
mod positions;
pub(crate) mod reader;
mod refusals;
mod refused_batch;
mod repair;
mod right_by_default;
mod routes_and_masks;
mod services;
mod whole_rows;
mod without_registry;

use std::collections::BTreeMap;

use rdkafka::Message;
use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::registry::set_compatibility;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};

use self::reader::assert_adds_up;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v text)";
const MARKED: &str = "may be incomplete";

/// A stream with a subscriber and an export whose prefix is the bed's name.
fn with_subscriber(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .text("export", "topic_prefix", &bed.name)
        .text("export", "format", "json");
    config
}

pub(crate) fn alone(bed: &Bed) -> Config {
    let mut config = with_subscriber(bed);
    config.remove_section("subscriber");
    config
}

fn topic(bed: &Bed, table: &str) -> Topic {
    Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{}.public.{table}", bed.name),
    }
}

fn start(pipeline: &Pipeline, command: &str) -> Process {
    Process::start(&pipeline.config, &[command])
}

async fn wait(pipeline: &Pipeline) -> String {
    pipeline.succeed(&["wait", "--timeout", "55"]).await.stderr
}

async fn status(pipeline: &Pipeline) -> Value {
    pipeline.succeed(&["status", "--json"]).await.json()["export"].take()
}

fn start_marking(pipeline: &Pipeline, command: &str) -> Process {
    let mut process = start(pipeline, command);
    process.expect_event("export_incomplete");
    process
}

async fn set_level(bed: &Bed, table: &str, level: &str) {
    for role in ["key", "value"] {
        let subject = format!("{}.public.{table}-{role}", bed.name);
        set_compatibility(&bed.stack.addresses.registry_url, &subject, level).await;
    }
}

async fn read_marks(pipeline: &Pipeline) -> BTreeMap<String, String> {
    let status = status(pipeline).await;
    let tables = status["tables"].as_array().unwrap().iter();
    let read = |one: &Value| {
        let [table, mark] = ["table", "mark"].map(|name| one[name].as_str().map(str::to_owned));
        table.zip(mark)
    };
    tables.filter_map(read).collect()
}

async fn await_state(pipeline: &Pipeline, state: &str) -> Value {
    until(&format!("the export is {state}"), PATIENCE, async || {
        Some(status(pipeline).await).filter(|status| status["state"] == state)
    })
    .await
}

/// An event as its operation and the values of its row, ordered by column name.
fn describe(value: Option<&[u8]>) -> String {
    let Some(value) = value else {
        return "tombstone".to_owned();
    };
    // The schema is most of the text, and precedes the payload.
    let text = str::from_utf8(value).unwrap();
    let payload = text
        .split_once("\"payload\":")
        .unwrap()
        .1
        .strip_suffix('}')
        .unwrap();
    let payload: Value = payload.parse().unwrap();
    let row = [&payload["after"], &payload["before"]]
        .into_iter()
        .find_map(Value::as_object);
    let mut columns = Vec::from_iter(row.into_iter().flatten());
    columns.sort_by_key(|(name, _)| *name);
    let values = columns
        .iter()
        .map(|(_, value)| format!(" {value}").replace('"', ""));
    format!(
        "{}{}",
        payload["op"].as_str().unwrap(),
        String::from_iter(values)
    )
}

async fn read_more(reader: &CommittedReader, events: Vec<String>) -> Vec<String> {
    let take = |events: &mut Vec<String>, record: rdkafka::message::OwnedMessage| {
        events.push(describe(record.payload()));
        true
    };
    reader.read(events, take).await
}

pub(crate) async fn events(bed: &Bed, table: &str) -> Vec<String> {
    read_more(&CommittedReader::open(&topic(bed, table)), Vec::new()).await
}

#[tokio::test]
async fn a_stream_without_a_subscriber_exports_existing_rows_and_then_changes() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher
        .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a'), (2, 'b')"))
        .await;
    let pipeline = bed.not_set_up(&alone(&bed));
    pipeline.succeed(&["check"]).await;
    pipeline.succeed(&["setup"]).await;
    let again = pipeline.succeed(&["setup"]).await;
    assert!(again.stdout.contains("already set up"), "{}", again.stdout);
    assert_eq!(status(&pipeline).await["state"], "down");
    publisher.run("UPDATE t SET v = 'c' WHERE id = 2").await;

    let process = start(&pipeline, "run");
    wait(&pipeline).await;
    publisher
        .run("BEGIN; INSERT INTO t VALUES (9, 'x'); ROLLBACK")
        .await;
    publisher
        .run("INSERT INTO t VALUES (3, 'd'); UPDATE t SET id = 4 WHERE id = 1")
        .await;
    wait(&pipeline).await;
    let expected = ["r 1 a", "r 2 c", "c 3 d", "d 1 null", "tombstone", "c 4 a"];
    assert_eq!(events(&bed, "t").await, expected);
    assert_adds_up(&bed, &["t"]).await;
    assert_eq!(status(&pipeline).await["state"], "running");
    pipeline.succeed(&["check"]).await;
    assert!(
        pipeline
            .fail(31, &["teardown"])
            .await
            .contains("is running")
    );

    process.terminate().await;
    pipeline.exit_with(4, &["status", "--check"]).await;
    publisher.until_free(&bed.name).await;
    pipeline.succeed(&["teardown"]).await;
    assert!(!has_slot(&bed).await && !bed.topic.exists().await);
    assert_eq!(events(&bed, "t").await, expected);
}

async fn has_slot(bed: &Bed) -> bool {
    let query = format!(
        "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = '{}'",
        bed.name
    );
    bed.publisher().await.holds(&query).await
}

mod long {
    use tokio::process::Command;
    use walbraid_tests::process::run;
    use walbraid_tests::workspace::root;

    use super::*;

    #[tokio::test]
    async fn the_export_follows_migrations_beside_a_subscriber_with_four_lanes() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        bed.both(TABLE).await;
        publisher.run("INSERT INTO t VALUES (1, 'a')").await;
        let mut config = with_subscriber(&bed);
        config
            .set("kafka", "partitions", 4)
            .text("lanes", "key", "id");
        config
            .text("snapshot", "mode", "initial")
            .text("ddl", "mode", "replicate");
        let pipeline = bed.set_up(&config).await;
        let process = start_marking(&pipeline, "run");
        wait(&pipeline).await;
        let mut expected = vec!["r 1 a".to_owned()];
        for id in 2..20 {
            publisher
                .run(&format!("INSERT INTO t VALUES ({id}, 'b')"))
                .await;
            expected.push(format!("c {id} b"));
        }
        // The producer reads the catalog only after the column has become NOT NULL.
        let migration = "INSERT INTO t VALUES (20, NULL); UPDATE t SET v = 'c' WHERE id = 20;
            ALTER TABLE t ALTER v SET NOT NULL, ADD w int NOT NULL DEFAULT 7;
            INSERT INTO t VALUES (21, 'd');
            CREATE TABLE u (id int PRIMARY KEY, v text); ALTER TABLE u REPLICA IDENTITY FULL;
            INSERT INTO u VALUES (1, 'e'); UPDATE u SET v = 'f'";
        publisher.run(migration).await;
        expected.extend(["c 20 null", "u 20 c", "c 21 d 7"].map(str::to_owned));
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, expected);
        // Under FULL, only the catalog knows the key: a change of `v` is no change of the key.
        assert_eq!(events(&bed, "u").await, ["c 1 e", "u 1 f"]);
        assert_adds_up(&bed, &["u"]).await;
        assert!(read_marks(&pipeline).await.keys().eq(["t"]));
        bed.assert_equal().await;
        process.terminate().await;
        publisher.until_free(&bed.name).await;
        let removed = pipeline.succeed(&["teardown"]).await.stdout;
        assert!(
            removed.contains(".export.") && !has_slot(&bed).await,
            "{removed}"
        );
    }

    #[tokio::test]
    async fn tables_are_exported_when_they_join_or_on_request_and_marked_when_rows_vanish() {
        let bed = Bed::new().await.bare();
        let (publisher, role) = (bed.publisher().await, &bed.name);
        publisher
            .run(&format!(
                "{TABLE}; CREATE TABLE late (LIKE t INCLUDING ALL);
                 INSERT INTO late VALUES (1, 'a');
                 CREATE TABLE p (LIKE t INCLUDING ALL) PARTITION BY LIST (id);
                 CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
                 CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2);
                 INSERT INTO p VALUES (1, 'a'), (2, 'b');
                 CREATE PUBLICATION some_tables FOR TABLE t, p WITH (publish_via_partition_root);
                 CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret' IN ROLE pg_read_all_data"
            ))
            .await;
        let mut config = alone(&bed);
        let url = bed
            .publisher_url
            .replace("postgres@", &format!("{role}:secret@"));
        config
            .text("publisher", "url", &url)
            .text("publisher", "publication", "some_tables");
        let pipeline = bed.set_up(&config).await;
        let mut process = start(&pipeline, "run");
        wait(&pipeline).await;

        publisher.run("INSERT INTO t VALUES (1, 'a')").await;
        publisher
            .run("ALTER PUBLICATION some_tables ADD TABLE late")
            .await;
        pipeline
            .exit_with(2, &["export", "--again", "nothing"])
            .await;
        pipeline.succeed(&["export", "--again", "t"]).await;
        wait(&pipeline).await;
        publisher
            .run("UPDATE t SET v = 'b'; UPDATE late SET v = 'b'")
            .await;
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, ["c 1 a", "r 1 a", "u 1 b"]);
        assert_eq!(events(&bed, "late").await, ["r 1 a", "u 1 b"]);

        publisher.run("DROP TABLE p1").await;
        process
            .expect_event("export_incomplete")
            .await_event("export_incomplete")
            .await;
        assert!(
            wait(&pipeline)
                .await
                .contains("partition public.p1 was dropped")
        );
        pipeline.exit_with(4, &["check"]).await;
        pipeline
            .succeed(&["export", "--clear-mark", "public.p"])
            .await;
        let again = ["export", "--again", "*", "--yes"];
        let refusal = pipeline.exit_with(2, &again[..3]).await.stderr;
        assert!(refusal.contains("rows of public.p that"), "{refusal}");
        assert!(!wait(&pipeline).await.contains(MARKED));
        pipeline.exit_with(2, &again[..3]).await;
        pipeline.succeed(&again).await;
        wait(&pipeline).await;
        pipeline.succeed(&again[..3]).await;
        process.terminate().await;
        publisher.run(&format!("DROP ROLE {role}")).await;
    }

    #[tokio::test]
    async fn a_subscriber_and_an_export_share_a_slot_until_both_have_left() {
        for is_export_first in [true, false] {
            let bed = Bed::bare_with(TABLE).await;
            let mut subscriber = bed.config();
            subscriber.text("snapshot", "mode", "initial");
            let export = bed.write(&alone(&bed), "export");
            let mut files = [export.clone(), bed.write(&subscriber, "subscriber")];
            let consumer = files[1].clone();
            if !is_export_first {
                files.reverse();
            }
            for file in &files {
                run(file, &["setup"]).await.expect(0);
            }
            let processes = [
                Process::start(&export, &["run"]),
                Process::start(&consumer, &["consume"]),
            ];
            run(&export, &["wait", "--timeout", "55"]).await.expect(0);
            let publisher = bed.publisher().await;
            publisher.run("INSERT INTO t VALUES (1, 'a')").await;
            for file in &files {
                run(file, &["wait", "--timeout", "55"]).await.expect(0);
            }
            assert_eq!(events(&bed, "t").await, ["c 1 a"]);
            bed.assert_equal().await;
            for process in processes {
                process.terminate().await;
            }
            publisher.until_free(&bed.name).await;
            for (file, stays) in files.iter().zip([true, false]) {
                run(file, &["teardown"]).await.expect(0);
                assert_eq!(
                    (has_slot(&bed).await, bed.topic.exists().await),
                    (stays, stays)
                );
            }
        }
    }

    #[tokio::test]
    async fn an_export_continues_after_an_lsn_that_the_topic_must_reach_back_to() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let lsn = async || publisher.value("SELECT pg_current_wal_insert_lsn()").await;
        let too_early = lsn().await;
        publisher
            .run(&format!(
                "{TABLE}; INSERT INTO t VALUES (1, 'before setup')"
            ))
            .await;
        let mut config = alone(&bed);
        config
            .text("export", "snapshot", "never")
            .set("publisher", "two_phase", true);
        let mut pipeline = bed.produce_with(&config).await;
        let gid = format!("'{} early'", bed.name);
        publisher.run("INSERT INTO t VALUES (2, 'passed')").await;
        publisher
            .run(&format!(
                "BEGIN; INSERT INTO t VALUES (3, 'a'); PREPARE TRANSACTION {gid}"
            ))
            .await;
        let start_lsn = lsn().await;
        // The next producer does not know where the PREPARE is.
        bed.until_confirmed(&start_lsn).await;
        pipeline.restart_producer().await;
        publisher.run(&format!("COMMIT PREPARED {gid}")).await;
        publisher.run("INSERT INTO t VALUES (4, 'b')").await;

        let early = bed.write(config.text("export", "start_lsn", &too_early), "early");
        assert!(
            run(&early, &["export"])
                .await
                .stops(2)
                .contains("does not reach back")
        );
        bed.write(config.text("export", "start_lsn", &start_lsn), "walbraid");
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, ["c 3 a", "c 4 b"]);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn the_python_reader_of_the_tutorial_prints_every_row() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run("CREATE TABLE orders (id int PRIMARY KEY, v text)")
            .await;
        publisher
            .run("INSERT INTO orders VALUES (1, 'first')")
            .await;
        let pipeline = bed
            .set_up(alone(&bed).text("export", "format", "avro"))
            .await;
        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        let large = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 42000) i)";
        publisher
            .run(&format!("INSERT INTO orders VALUES (2, {large})"))
            .await;
        publisher
            .run("DELETE FROM orders WHERE id = 1; INSERT INTO orders VALUES (3, 'end')")
            .await;
        wait(&pipeline).await;
        process.terminate().await;

        let page = std::fs::read_to_string(root().join("docs/start/events.md")).unwrap();
        let script = page
            .split_once("```python\n")
            .unwrap()
            .1
            .split_once("```")
            .unwrap()
            .0;
        assert!(script.lines().count() <= 10, "{script}");
        let script = script
            .replace("kafka.example:9092", &bed.topic.kafka)
            .replace(
                "http://registry.example:8081",
                &bed.stack.addresses.registry_url,
            )
            .replace("shop.public", &format!("{}.public", bed.name))
            .replace("\"orders-reader\"", &format!("\"{}\"", bed.name));
        // The reader never ends by itself.
        let print = "def print(*words):\n    text = ' '.join(map(str, words))\n    \
            __builtins__.print(len(text) > 1_300_000 or text)\n    if 'end' in text: exit()\n";
        let mut python = Command::new("python3");
        python
            .env("PYTHONPATH", root().join("tests"))
            .kill_on_drop(true);
        python.args([
            "-B",
            "-m",
            "stack.tools",
            "kafka",
            "-c",
            &format!("{print}{script}"),
        ]);
        let output = tokio::time::timeout(5 * PATIENCE, python.output());
        let output = output.await.unwrap().unwrap();
        let expected = "r {'id': 1, 'v': 'first'}\nTrue\nd {'id': 1, 'v': None}\n\
            c {'id': 3, 'v': 'end'}\n";
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            expected,
            "{errors}"
        );
    }
}

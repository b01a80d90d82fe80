//! Outbox tables and logical messages: which events appear, and where users' text may route them.

use std::collections::BTreeMap;

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;

use super::{alone, read_marks, start, wait, with_subscriber};
use crate::debezium::topics::EventReader;

pub(super) const OUTBOX: &str = "
CREATE TABLE outbox (id int8 PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb)";

/// Routes the table and the messages with prefix `app` to topics `<bed>.outbox.*`.
pub(super) fn with_outbox(mut config: Config, bed: &Bed) -> Config {
    config
        .text("export", "outbox_tables", "public.outbox")
        .text(
            "export",
            "outbox_topic",
            &format!("{}.outbox.{{route}}", bed.name),
        )
        .text("export", "outbox_key", "raw")
        .text("export", "outbox_payload", "raw")
        .text("export", "message_prefixes", "app")
        .text("export", "messages", "outbox");
    config
}

pub(super) fn emit(route: &str, key: &str, number: u64) -> String {
    let content = serde_json::json!({
        "id": number, "aggregatetype": route, "aggregateid": key, "payload": number,
    });
    format!("SELECT pg_logical_emit_message(true, 'app', '{content}')")
}

fn insert(route: &str, number: u64) -> String {
    format!("INSERT INTO outbox VALUES ({number}, {route}, 'k', '{number}')")
}

/// The payloads of each topic and key, in their order. Each equals its record's `id` header.
pub(super) async fn read_outbox(bed: &Bed) -> BTreeMap<String, Vec<u64>> {
    let (prefix, mut found) = (
        format!("{}.outbox.", bed.name),
        BTreeMap::<_, Vec<_>>::new(),
    );
    for event in EventReader::new(bed.topic.kafka.clone(), prefix, "")
        .read_new()
        .await
    {
        assert_eq!(event.headers[0], ("id".to_owned(), event.value.to_string()));
        let key = String::from_utf8(event.key.unwrap()).unwrap();
        found
            .entry(format!("{} {key}", event.topic))
            .or_default()
            .push(event.value.as_u64().unwrap());
    }
    found
}

#[tokio::test]
async fn teardown_discards_no_event_unasked() {
    let row = format!("{}; DELETE FROM outbox", insert("'a'", 1));
    for (has_subscriber, event) in [
        (false, row),
        (false, emit("a", "k", 1)),
        (true, emit("a", "k", 1)),
    ] {
        let bed = Bed::bare_with(OUTBOX).await;
        let publisher = bed.publisher().await;
        let config = if has_subscriber {
            with_subscriber(&bed)
        } else {
            alone(&bed)
        };
        let mut pipeline = bed.set_up(&with_outbox(config, &bed)).await;
        publisher.run(&event).await;
        let refusal = pipeline.exit_with(2, &["teardown"]).await.stderr;
        assert!(refusal.contains("slot \""), "{refusal}");

        pipeline.start_producer();
        crate::promote::await_topic(&bed).await;
        pipeline.terminate().await;
        publisher.until_free(&bed.name).await;
        let refusal = pipeline.exit_with(2, &["teardown"]).await.stderr;
        assert!(refusal.contains("not exported"), "{refusal}");

        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        process.terminate().await;
        publisher.until_free(&bed.name).await;
        assert_eq!(read_outbox(&bed).await["a k"], [1]);
        pipeline.succeed(&["teardown"]).await;
    }
}

#[tokio::test]
async fn each_insert_since_setup_is_an_event_and_existing_rows_only_on_request() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher
        .run(&format!("{OUTBOX}; {}", insert("'a'", 1)))
        .await;
    let mut config = with_outbox(alone(&bed), &bed);
    let mut pipeline = bed
        .set_up(config.text("export", "on_rewrite", "again"))
        .await;
    pipeline.succeed(&["check"]).await;
    pipeline.start_producer();
    publisher
        .run(&format!(
            "{}; DELETE FROM outbox WHERE id = 2",
            insert("'a'", 2)
        ))
        .await;
    publisher.run(&emit("a", "k", 3)).await;
    crate::promote::await_topic(&bed).await;

    let exporter = start(&pipeline, "export");
    wait(&pipeline).await;
    assert_eq!(read_outbox(&bed).await["a k"], [2, 3]);
    pipeline.succeed(&["export", "--again", "outbox"]).await;
    wait(&pipeline).await;
    for sql in [
        "UPDATE outbox SET payload = '9'",
        "ALTER TABLE outbox ADD at timestamptz DEFAULT clock_timestamp()",
        "TRUNCATE outbox",
        &insert("'a'", 4),
    ] {
        publisher.run(sql).await;
    }
    wait(&pipeline).await;
    assert_eq!(read_outbox(&bed).await["a k"], [2, 3, 1, 4]);
    assert_eq!(read_marks(&pipeline).await, BTreeMap::new());
    pipeline.terminate_with(exporter).await;
}

mod long {
    use std::collections::BTreeSet;

    use rdkafka::producer::{FutureProducer, FutureRecord};
    use serde_json::{Value, json};
    use walbraid_tests::log::event;
    use walbraid_tests::process::run;
    use walbraid_tests::wait::PATIENCE;

    use super::*;
    use crate::debezium::topics::EventTopics;
    use crate::export::{TABLE, events, start_marking, with_subscriber};

    /// Writes the key 7 and the payload `{"n": 1}` as Confluent's converter does.
    async fn write_as_confluent(bed: &Bed, topic: &str) {
        let field = json!({"name": "n", "type": ["null", "int"], "default": null});
        let payload = json!({"type": "record", "name": "payload", "fields": [field]});
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let mut parts = Vec::new();
        for (role, schema, datum) in [
            ("key", json!(["null", "int"]), &[2_u8, 14][..]),
            ("value", json!(["null", payload]), &[2, 2, 2][..]),
        ] {
            let url = &bed.stack.addresses.registry_url;
            let request = client.post(format!("{url}/subjects/{topic}-{role}/versions"));
            let request = request.json(&json!({"schema": schema.to_string()}));
            let response: Value = request.send().await.unwrap().json().await.unwrap();
            let id = u32::try_from(response["id"].as_u64().unwrap()).unwrap();
            parts.push([&[0][..], &id.to_be_bytes(), datum].concat());
        }
        let (kafka, name) = (bed.topic.kafka.clone(), topic.to_owned());
        let mut settings = rdkafka::ClientConfig::new();
        let settings = settings.set("bootstrap.servers", &kafka);
        walbraid_tests::topic::Topic { kafka, name }.create(1).await;
        let producer: FutureProducer = settings.create().unwrap();
        let record = FutureRecord::to(topic).key(&parts[0]).payload(&parts[1]);
        producer.send(record, PATIENCE).await.unwrap();
    }

    #[tokio::test]
    async fn keys_keep_their_bytes_across_migrations_restarts_and_writers() {
        let bed = Bed::new().await.bare();
        let (publisher, prefix) = (bed.publisher().await, format!("{}.outbox", bed.name));
        let topics = EventTopics::new(&bed, &prefix);
        publisher
            .run(&OUTBOX.replace("aggregateid text", "aggregateid int NOT NULL"))
            .await;
        write_as_confluent(&bed, &format!("{prefix}.old")).await;
        let mut config = with_outbox(alone(&bed), &bed);
        config
            .text("export", "format", "avro")
            .text("export", "outbox_payload", "expanded")
            .text("export", "outbox_key", "field");
        let mut pipeline = bed.produce_with(&config).await;
        for migration in [
            "aggregatetype SET NOT NULL",
            "aggregateid DROP NOT NULL, ALTER aggregateid SET DEFAULT 1",
            "aggregateid TYPE bigint",
        ] {
            let exporter = start(&pipeline, "export");
            let change = format!(
                r#"ALTER TABLE outbox ALTER {migration}; DELETE FROM outbox;
                INSERT INTO outbox VALUES (1, 'old', 7, '{{"n": 1}}'), (2, 'new', 7, '{{"n": 1}}')"#
            );
            publisher.run(&change).await;
            wait(&pipeline).await;
            assert_eq!(read_marks(&pipeline).await, BTreeMap::new());
            exporter.terminate().await;
        }
        let events = topics.read().await;
        for event in &events {
            assert_eq!(event.value, json!({"n": 1}));
            assert_eq!(event.schema.starts_with('['), event.topic == "old");
        }
        let keys = BTreeSet::from_iter(events.iter().map(|one| (&one.topic, &one.key)));
        assert_eq!((events.len(), keys.len()), (7, 2));
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_routing_value_cannot_name_an_illegal_or_own_topic_or_too_many() {
        let bed = Bed::new().await.bare();
        let (publisher, name) = (bed.publisher().await, &bed.name);
        publisher
            .run(&format!("{OUTBOX}; {TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        let mut config = with_outbox(alone(&bed), &bed);
        config
            .text("export", "outbox_topic", "{route}")
            .set("export", "outbox_topics_max", 2);
        let mut pipeline = bed.produce_with(&config).await;
        let routes = [
            format!("'{name}.outbox.a_b'"),
            "'secret value'".to_owned(),
            "NULL".to_owned(),
            format!("'{}'", bed.topic.name),
            format!("'{}_control'", bed.topic.name),
            format!("'{}.export.{name}'", bed.topic.name),
            format!("'{name}.public.t'"),
            "repeat('x', 250)".to_owned(),
            format!("'{name}.outbox.a.b'"),
            format!("'{name}.outbox.c'"),
            format!("'{name}.outbox.d'"),
        ];
        for (number, route) in (0..).zip(&routes) {
            publisher.run(&insert(route, number)).await;
        }
        let stop = run(&pipeline.config, &["export"]).await;
        assert!(
            stop.code != 0 && stop.stderr.contains("outbox_fallback_topic"),
            "{}",
            stop.stderr
        );
        assert!(!stop.stderr.contains("secret"), "{}", stop.stderr);

        let fallback = format!("{name}.outbox.rest");
        bed.write(
            config.text("export", "outbox_fallback_topic", &fallback),
            "walbraid",
        );
        // The second exporter must remember the topics of the first.
        for last in [11, 12] {
            let mut exporter = start(&pipeline, "export");
            exporter.expect_event("export_fallback_used");
            publisher
                .run(&insert(&format!("'{name}.outbox.e'"), last))
                .await;
            wait(&pipeline).await;
            exporter.terminate().await;
        }
        let expected = [
            ("a_b k", vec![0]),
            ("c k", vec![9]),
            ("rest k", vec![1, 2, 3, 4, 5, 6, 7, 8, 10, 11, 12]),
        ];
        assert_eq!(
            read_outbox(&bed).await,
            expected.map(|(key, all)| (key.to_owned(), all)).into()
        );
        assert_eq!(events(&bed, "t").await, ["r 1 a"]);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn more_partitions_mark_the_outbox_and_the_messages() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(OUTBOX).await;
        let mut config = with_outbox(alone(&bed), &bed);
        let mut pipeline = bed
            .set_up(config.text("export", "messages", "events"))
            .await;
        pipeline.start_producer();
        let mut exporter = start(&pipeline, "export");
        publisher.run(&insert("'a'", 1)).await;
        publisher.run(&emit("a", "k", 2)).await;
        wait(&pipeline).await;
        for (topic, table) in [("outbox.a", "outbox"), ("message", "pg_logical.messages")] {
            exporter.terminate().await;
            let kafka = bed.topic.kafka.clone();
            let name = format!("{}.{topic}", bed.name);
            walbraid_tests::topic::Topic { kafka, name }.grow(2).await;
            exporter = start_marking(&pipeline, "export");
            exporter
                .wait_for_log(event("export_incomplete").with(table))
                .await;
            publisher.run(&emit("a", "k", 3)).await;
            wait(&pipeline).await;
            assert_eq!(read_marks(&pipeline).await.len(), 1);
            pipeline.succeed(&["export", "--clear-mark", table]).await;
            wait(&pipeline).await;
            assert_eq!(read_marks(&pipeline).await, BTreeMap::new());
        }
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_reset_neither_skips_nor_repeats_events() {
        for snapshot in ["initial", "never"] {
            let bed = Bed::new().await.bare();
            let publisher = bed.publisher().await;
            publisher.run(OUTBOX).await;
            let mut config = with_outbox(alone(&bed), &bed);
            let mut pipeline = bed
                .set_up(config.text("export", "snapshot", snapshot))
                .await;
            pipeline.start_producer();
            for number in [1, 2] {
                publisher.run(&insert("'a'", number)).await;
                crate::promote::await_topic(&bed).await;
                if number == 2 {
                    pipeline.succeed(&["export", "--reset"]).await;
                }
                let exporter = start_marking(&pipeline, "export");
                wait(&pipeline).await;
                exporter.terminate().await;
            }
            assert_eq!(read_outbox(&bed).await["a k"], [1, 2], "{snapshot}");
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn partitions_that_the_pattern_misses_are_refused() {
        let bed = Bed::new().await.bare();
        let create = "PARTITION BY HASH (id);
            CREATE TABLE part PARTITION OF outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0)";
        bed.run_on_publisher(&format!("{OUTBOX} {create}")).await;
        let pipeline = bed.not_set_up(&with_outbox(alone(&bed), &bed));
        let check = pipeline.run(&["check"]).await;
        assert!(
            check.code != 0 && check.stdout.contains("only the parent"),
            "{}",
            check.stdout
        );
    }

    #[tokio::test]
    async fn only_committed_messages_appear_and_the_subscriber_ignores_them() {
        let bed = Bed::bare_with(&format!("{OUTBOX}; {TABLE}")).await;
        let publisher = bed.publisher().await;
        let small = format!(
            "ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'",
            bed.name
        );
        publisher.run(&small).await;
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        config
            .text("publisher", "streaming", "on")
            .set("publisher", "two_phase", true);
        let pipeline = bed.set_up(&config).await;
        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        let fill =
            |from: u32| format!("INSERT INTO t SELECT generate_series({from}, {from} + 4999)");
        let [m1, m2, m3, m4, m5, m6] = [1, 2, 3, 4, 5, 6].map(|number| emit("a", "k", number));
        let gid = &bed.name;
        for sql in [
            format!(
                "BEGIN; {m1}; {}; SAVEPOINT s; {m2}; {}; ROLLBACK TO s; {m3}; COMMIT",
                fill(0),
                fill(5000)
            ),
            format!("BEGIN; {m4}; ROLLBACK"),
            m4.replace("true", "false"),
            m4.replace("'app'", "'other'"),
            format!("BEGIN; {m4}; PREPARE TRANSACTION '{gid}'"),
            format!("ROLLBACK PREPARED '{gid}'"),
            format!("BEGIN; {m6}; PREPARE TRANSACTION '{gid}'"),
            m5,
            format!("COMMIT PREPARED '{gid}'"),
        ] {
            publisher.run(&sql).await;
        }
        wait(&pipeline).await;
        assert_eq!(read_outbox(&bed).await["a k"], [1, 3, 5, 6]);
        bed.assert_equal().await;
        process.terminate().await;
    }
}

//! The current consumer and exporter finish a stream of b9a24964, which has schema changes and
//! sequence values in its backlog, and an export in the middle of a copy.
//!
//! The `README.md` in the release's folder describes the fixture.

use std::collections::BTreeSet;
use std::sync::Arc;

use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::{ClientConfig, Message};
use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};

use crate::B9A24964;
use crate::capture::replicate_ddl_and_sequences;
use crate::offered::json;
use crate::restore::{
    from_hex, json_lines, renamed_lines, restore_offsets, restore_records, restore_schemas,
    restore_subscriber, side_topic,
};

/// The release's `export.topic_prefix`. The bed's name replaces it.
const PREFIX: &str = "released_export";

/// The backlog rewrites this table, for which an exporter may mark it.
const REWRITTEN: &str = "item";

const REPORTS: &str = "SELECT string_agg(command, ', ' ORDER BY command) FROM walbraid.ddl_reports";

fn table_topic(bed: &Bed, table: &str) -> Topic {
    Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{}.public.{table}", bed.name),
    }
}

fn state_topic(bed: &Bed) -> Topic {
    side_topic(&bed.topic, &format!(".export.{}", bed.name))
}

fn tables_of(events: &[Value]) -> BTreeSet<&str> {
    let tables = events.iter().map(|event| event["table"].as_str().unwrap());
    tables.collect()
}

fn events_of(events: &[Value], table: &str) -> Vec<Value> {
    let own = events.iter().filter(|event| event["table"] == table);
    own.cloned().collect()
}

/// The producer had deleted the chunks of finished copies. Fillers take their offsets.
async fn restore_chunks(bed: &Bed) {
    let chunks = json_lines(B9A24964, "snapshot.jsonl");
    let first = chunks[0]["offset"].as_i64().unwrap();
    let fillers = (0..first).map(|_| chunks[0].clone());
    let records = Vec::from_iter(fillers.chain(chunks.iter().cloned()));
    let topic = side_topic(&bed.topic, ".snapshot");
    restore_records(&topic, 1, &records).await;
    topic.delete_before(first).await;
}

/// Restores the table topics and the state. The latter gets the new ids of those topics, because
/// the exporter takes another id as a sign that events were lost.
async fn restore_export(bed: &Bed) {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", &bed.topic.kafka);
    let admin: Arc<AdminClient<DefaultClientContext>> = Arc::new(settings.create().unwrap());
    let events = json_lines(B9A24964, "events.jsonl");
    let mut ids = Vec::new();
    for stored in json_lines(B9A24964, "topic-ids.jsonl") {
        let table = stored["table"].as_str().unwrap();
        let topic = table_topic(bed, table);
        restore_records(&topic, 1, &events_of(&events, table)).await;
        let id = until("the topic has an id", PATIENCE, async || {
            let found = walbraid_kafka::topic::find_ids(&admin, vec![topic.name.clone()]).await;
            found.unwrap().remove(&topic.name)
        })
        .await;
        ids.push((stored["id"].as_str().unwrap().to_owned(), id));
    }
    let ids = Vec::from_iter(ids.iter().map(|(old, new)| (old.as_str(), new.as_str())));
    let state = renamed_lines(B9A24964, "export-state.jsonl", &ids);
    restore_records(&state_topic(bed), 1, &state).await;
}

/// Restores the registry, Kafka and the subscriber, and returns the configuration for them.
async fn restore(bed: &Bed) -> Pipeline {
    let names = [(PREFIX, &*bed.name), ("walbraid.released", &bed.topic.name)];
    let schemas = renamed_lines(B9A24964, "schemas.jsonl", &names[..1]);
    let records = json_lines(B9A24964, "records.jsonl");
    let control = renamed_lines(B9A24964, "control.jsonl", &names);
    let control_topic = side_topic(&bed.topic, ".control");
    tokio::join!(
        restore_schemas(&schemas, &bed.stack.addresses.registry_url),
        restore_records(&bed.topic, 2, &records),
        restore_records(&control_topic, 1, &control),
        restore_chunks(bed),
        restore_export(bed),
        restore_subscriber(B9A24964, bed),
    );
    restore_offsets(B9A24964, &bed.topic, &bed.topic.name).await;

    let mut config = Config::new("released");
    replicate_ddl_and_sequences(&mut config)
        .text("publisher", "slot", "released")
        .text("kafka", "bootstrap.servers", &bed.topic.kafka)
        .text("kafka", "topic", &bed.topic.name)
        .text("kafka", "group.id", &bed.topic.name)
        .set("kafka", "partitions", 2)
        .text("registry", "url", &bed.stack.addresses.registry_url)
        .text("subscriber", "url", &bed.subscriber_url)
        .set("snapshot", "partitions", 1)
        .text("export", "topic_prefix", &bed.name);
    bed.not_set_up(&config)
}

/// Each exported table with the rows of its unfinished copy, as `status` has them.
async fn describe_export(pipeline: &Pipeline) -> String {
    let status = json(pipeline, &["status"]).await;
    let tables = status["export"]["tables"].as_array().unwrap().iter();
    let describe = |one: &Value| {
        let name = one["table"].as_str().unwrap();
        assert!(one["mark"].is_null() || name == REWRITTEN, "{one}");
        format!("{name} {}", one["copied_rows"])
    };
    Vec::from_iter(tables.map(describe)).join(", ")
}

async fn assert_applied(subscriber: &Session) {
    let state = subscriber.value(&B9A24964.read("state.sql")).await;
    assert_eq!(state, B9A24964.read("state.txt").trim_end());
    assert_eq!(subscriber.value(REPORTS).await, "COMMENT, GRANT");
    // Only polls carry `ticket` and `invoice`. A sequence that feeds a column may be ahead.
    for line in B9A24964.read("sequences.txt").lines() {
        let (name, value) = line.split_once(' ').unwrap();
        let reached = format!("SELECT is_called AND last_value >= {value} FROM {name}");
        until(line, PATIENCE, async || {
            subscriber.holds(&reached).await.then_some(())
        })
        .await;
    }
}

/// Removes the schema id from Avro bytes if it is a new one, because those depend on the order of
/// registration. An event of an unchanged table must keep its stored schema.
fn without_new_id(framed: &[u8], stored_schemas: usize) -> &[u8] {
    let id = u32::from_be_bytes(framed[1..5].try_into().unwrap());
    let is_new = id as usize > stored_schemas;
    if is_new { &framed[5..] } else { framed }
}

/// The stored events are followed by exactly those that the release itself went on to write.
async fn assert_exported(bed: &Bed) {
    let stored_schemas = json_lines(B9A24964, "schemas.jsonl").len();
    let comparable = |framed: &[u8]| without_new_id(framed, stored_schemas).to_vec();
    let stored = json_lines(B9A24964, "events.jsonl");
    let resumed = json_lines(B9A24964, "resumed-events.jsonl");
    for table in tables_of(&resumed) {
        let topic = table_topic(bed, table);
        let collect = |all: &mut Vec<_>, record| {
            all.push(record);
            true
        };
        let all = CommittedReader::open(&topic)
            .read(Vec::new(), collect)
            .await;
        let found = &all[events_of(&stored, table).len()..];
        let expected = events_of(&resumed, table);
        assert_eq!(found.len(), expected.len(), "the new events of {table}");
        for (found, expected) in found.iter().zip(&expected) {
            let key = comparable(&from_hex(&expected["binary_key"]));
            assert_eq!(comparable(found.key().unwrap()), key, "{expected}");
            let rows = expected.get("rows").map(|hex| comparable(&from_hex(hex)));
            let mut value = found.payload().map(comparable);
            if let (Some(value), Some(rows)) = (&mut value, &rows) {
                value.truncate(rows.len());
            }
            assert_eq!(value, rows, "{expected}");
        }
        topic.delete().await;
    }
}

#[tokio::test]
async fn a_released_stream_with_ddl_sequences_and_an_export_in_mid_copy_is_resumed() {
    let bed = Bed::on(Stack::with_empty_registry().await).await;
    let mut pipeline = restore(&bed).await;
    let subscriber = bed.subscriber().await;
    let stored = "SELECT format('version %s, %s items, ticket %s', version,
                      (SELECT count(*) FROM item), last_value) FROM walbraid.version, ticket";
    assert_eq!(
        subscriber.value(stored).await,
        "version 5, 3 items, ticket 10"
    );
    assert_eq!(subscriber.value(REPORTS).await, "COMMENT");
    let in_mid_copy = "item null, obsolete null, price 3, stock 0";
    assert_eq!(describe_export(&pipeline).await, in_mid_copy);

    pipeline.start_consumer();
    let mut exporter = Process::start(&pipeline.config, &["export"]);
    exporter.expect_in_log(&format!("table public.{REWRITTEN} may be incomplete"));
    let end = B9A24964.read("end-lsn.txt");
    let wait = ["wait", "--lsn", end.trim_end(), "--timeout", "100"];
    pipeline.run(&wait).await.expect(0);
    assert_applied(&subscriber).await;
    exporter.terminate().await;
    pipeline.terminate().await;

    let finished = "item null, price null, review null, stock null";
    assert_eq!(describe_export(&pipeline).await, finished);
    assert_exported(&bed).await;
    state_topic(&bed).delete().await;
}

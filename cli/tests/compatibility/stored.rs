//! The current consumer resumes a stream that release dd11ea2 wrote and partly applied.
//!
//! `dd11ea2/README.md` describes the fixture.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::{Value, json};
use walbraid_tests::bed::Bed;
use walbraid_tests::process::Process;
use walbraid_tests::stack::Stack;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};

use crate::released;

fn json_lines(name: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap();
    released(name).lines().map(parse).collect()
}

fn from_hex(value: &Value) -> Vec<u8> {
    let text = value.as_str().unwrap();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// An empty registry assigns the original ids if the schemas arrive in the original order.
async fn restore_schemas(registry_url: &str) {
    let client = reqwest::Client::new();
    for schema in json_lines("schemas.jsonl") {
        let subject = schema["subject"].as_str().unwrap();
        let request = client.post(format!("{registry_url}/subjects/{subject}/versions"));
        let response = request.json(&json!({ "schema": schema["schema"] })).send();
        let answer: Value = response.await.unwrap().json().await.unwrap();
        assert_eq!(answer["id"], schema["id"], "{answer}");
    }
}

async fn restore_records(topic: &Topic) {
    topic.create(1).await;
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &topic.kafka)
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    for record in json_lines("records.jsonl") {
        let mut headers = OwnedHeaders::new();
        for (key, value) in record["headers"].as_object().unwrap() {
            headers = headers.insert(Header {
                key,
                value: value.as_str(),
            });
        }
        let value = from_hex(&record["value"]);
        let key = record["key"].as_str().unwrap();
        let record = FutureRecord::to(&topic.name)
            .key(key)
            .payload(&value)
            .headers(headers);
        producer.send(record, Duration::ZERO).await.unwrap();
    }
}

#[tokio::test]
async fn a_released_stream_with_pending_prepared_transactions_is_resumed() {
    let bed = Bed::on(Stack::with_empty_registry().await).await;
    restore_schemas(&bed.stack.addresses.registry_url).await;
    restore_records(&bed.topic).await;
    bed.subscriber()
        .await
        .run(&released("subscriber.sql"))
        .await;
    let subscriber = bed.subscriber().await;
    let rename = format!("UPDATE walbraid.streams SET topic = '{}'", bed.topic.name);
    subscriber.run(&rename).await;
    let pending = "SELECT coalesce(string_agg(gid, ' ' ORDER BY gid), '') FROM walbraid.prepared
                   WHERE commit_end_lsn IS NULL";
    assert_eq!(subscriber.value(pending).await, "commits rolls_back stays");

    let mut config = bed.config();
    config
        .text("kafka", "group.id", &bed.name)
        .text("publisher", "slot", "released");
    let config = bed.write(&config, "walbraid");
    let consumer = Process::start(&config, &["consume", "--set", "stream=released"]);
    until("the last transaction is applied", PATIENCE, async || {
        let last = "SELECT EXISTS (SELECT FROM event WHERE name = 'last')";
        subscriber.holds(last).await.then_some(())
    })
    .await;
    consumer.terminate().await;

    let rows = r#"SELECT string_agg(r, E'\n' ORDER BY r COLLATE "C") FROM (
                      SELECT (id, price, tags, md5(body))::text FROM item
                      UNION ALL SELECT event::text FROM event) AS rows (r)"#;
    assert_eq!(
        subscriber.value(rows).await,
        released("rows.txt").trim_end()
    );
    assert_eq!(subscriber.value(pending).await, "stays");
}

//! Puts what a release stored in the registry and in Kafka back on the test's servers.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};

use crate::Release;

pub(crate) fn json_lines(release: Release, name: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap();
    release.read(name).lines().map(parse).collect()
}

fn from_hex(value: &Value) -> Vec<u8> {
    let text = value.as_str().unwrap();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// An empty registry assigns the original ids if the schemas arrive in the original order.
pub(crate) async fn restore_schemas(release: Release, registry_url: &str) {
    let client = reqwest::Client::new();
    for schema in json_lines(release, "schemas.jsonl") {
        let subject = schema["subject"].as_str().unwrap();
        let request = client.post(format!("{registry_url}/subjects/{subject}/versions"));
        let response = request.json(&json!({ "schema": schema["schema"] })).send();
        let answer: Value = response.await.unwrap().json().await.unwrap();
        assert_eq!(answer["id"], schema["id"], "{answer}");
    }
}

/// The bytes in the member `text`, or else in the hexadecimal member `hex`.
fn bytes(record: &Value, text: &str, hex: &str) -> Vec<u8> {
    let text = record[text].as_str();
    text.map_or_else(|| from_hex(&record[hex]), Vec::from)
}

fn partition(record: &Value) -> i32 {
    let number = record["partition"].as_i64().unwrap_or(0);
    number.try_into().unwrap()
}

/// Creates the topic. The records get their original offsets, because they start at offset 0.
pub(crate) async fn restore_records(topic: &Topic, partitions: i32, records: &[Value]) {
    topic.create(partitions).await;
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &topic.kafka)
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    let mut deliveries = Vec::new();
    for record in records {
        let mut headers = OwnedHeaders::new();
        for (key, value) in record["headers"].as_object().into_iter().flatten() {
            headers = headers.insert(Header {
                key,
                value: value.as_str(),
            });
        }
        let key = bytes(record, "key", "binary_key");
        let value = bytes(record, "text", "value");
        let record = FutureRecord::to(&topic.name)
            .partition(partition(record))
            .key(&key)
            .payload(&value)
            .headers(headers);
        deliveries.push(producer.send_result(record).unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap().unwrap();
    }
}

/// Commits the offsets of the release's consumer group for `group`.
pub(crate) async fn restore_offsets(release: Release, topic: &Topic, group: &str) {
    let mut list = TopicPartitionList::new();
    for committed in json_lines(release, "offsets.jsonl") {
        let mut entry = list.add_partition(&topic.name, partition(&committed));
        let offset = Offset::Offset(committed["offset"].as_i64().unwrap());
        entry.set_offset(offset).unwrap();
        entry.set_metadata(committed["metadata"].as_str().unwrap_or_default());
    }
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &topic.kafka)
        .set("group.id", group)
        .create()
        .unwrap();
    // A new broker elects the group's coordinator on first use.
    until("the offsets are committed", PATIENCE, async || {
        consumer.commit(&list, CommitMode::Sync).ok()
    })
    .await;
}

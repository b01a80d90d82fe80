//! Puts what a release stored in the registry, Kafka and the subscriber back on the test's servers.

use std::sync::Arc;

use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::Bed;
use walbraid_tests::config::{BARE_STREAM, Config};
use walbraid_tests::session::Session;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_wire::{ConnectOptions, Environment, Sql};

use crate::{Release, V0_1_SCHEMA_3};

/// The releases' `export.topic_prefix`. The bed's name replaces it.
pub(crate) const PREFIX: &str = "released_export";

/// Undoes what a dump and the passing of time do to the fixture, but an upgrade does not: the
/// tables have new OIDs, and the tombstones and conflict records would have expired.
const AS_IF_IN_PLACE: &str = "
    UPDATE walbraid.tombstones t SET relation = restored FROM dumped d
    WHERE d.relation = t.relation;
    UPDATE walbraid.table_sync t SET relation = restored FROM dumped d
    WHERE d.relation = t.relation;
    UPDATE walbraid.found_empty t SET relation = restored FROM dumped d
    WHERE d.relation = t.relation;
    UPDATE walbraid.inventories SET baseline = (
        SELECT convert_to(jsonb_set(stored, '{copies}', (
            SELECT jsonb_object_agg(key, restored::oid::int8)
            FROM jsonb_each_text(stored -> 'copies') JOIN dumped ON relation = value::oid
        ))::text, 'UTF8')
        FROM CAST(convert_from(baseline, 'UTF8') AS jsonb) AS stored);
    UPDATE walbraid.tombstones SET created_at = now();
    UPDATE walbraid.conflicts SET detected_at = now()";

pub(crate) fn json_lines(release: Release, name: &str) -> Vec<Value> {
    renamed_lines(release, name, &[])
}

/// The lines of a JSON file, in which the first name of each pair is replaced by the second.
pub(crate) fn renamed_lines(release: Release, name: &str, names: &[(&str, &str)]) -> Vec<Value> {
    let replace = |text: String, (old, new): &(&str, &str)| text.replace(old, new);
    let text = names.iter().fold(release.read(name), replace);
    let parse = |line| serde_json::from_str(line).unwrap();
    text.lines().map(parse).collect()
}

pub(crate) fn from_hex(value: &Value) -> Vec<u8> {
    let text = value.as_str().unwrap();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// An empty registry assigns the original ids if the schemas arrive in the original order.
pub(crate) async fn restore_schemas(schemas: &[Value], registry_url: &str) {
    for schema in schemas {
        let subject = schema["subject"].as_str().unwrap();
        let text = schema["schema"].as_str().unwrap();
        assert_eq!(
            register_schema(registry_url, subject, text).await,
            schema["id"]
        );
    }
}

/// Returns the schema's id.
pub(crate) async fn register_schema(registry_url: &str, subject: &str, schema: &str) -> u64 {
    let url = format!("{registry_url}/subjects/{subject}/versions");
    let request = reqwest::Client::new().post(url);
    let response = request.json(&json!({ "schema": schema })).send();
    let answer: Value = response.await.unwrap().json().await.unwrap();
    answer["id"].as_u64().unwrap_or_else(|| panic!("{answer}"))
}

/// The bytes in the member `text`, or else in the hexadecimal member `hex`. A tombstone has none.
fn bytes(record: &Value, text: &str, hex: &str) -> Option<Vec<u8>> {
    let text = record[text].as_str().map(Vec::from);
    text.or_else(|| record.get(hex).map(from_hex))
}

fn partition(record: &Value) -> i32 {
    let number = record["partition"].as_i64().unwrap_or(0);
    number.try_into().unwrap()
}

/// The topic whose name is that of `topic` followed by `suffix`.
pub(crate) fn side_topic(topic: &Topic, suffix: &str) -> Topic {
    let mut side = topic.clone();
    side.name += suffix;
    side
}

/// Creates the topic. The records get their original offsets, because they start at offset 0.
pub(crate) async fn restore_records(topic: &Topic, partitions: i32, records: &[Value]) {
    topic.create(partitions).await;
    write_records(topic, records).await;
}

/// The id that Kafka has given to a new topic.
pub(crate) async fn find_topic_id(topic: &Topic) -> String {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", &topic.kafka);
    let admin: Arc<AdminClient<DefaultClientContext>> = Arc::new(settings.create().unwrap());
    until("the topic has an id", PATIENCE, async || {
        let found = walbraid_kafka::topic::find_ids(&admin, vec![topic.name.clone()]).await;
        found.unwrap().remove(&topic.name)
    })
    .await
}

/// Appends the records to a topic that exists. If any has the member `commits`, they are written in
/// transactions that end there, so that the commit markers take their original offsets.
pub(crate) async fn write_records(topic: &Topic, records: &[Value]) {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", &topic.kafka);
    settings.set("enable.idempotence", "true");
    let commits = |record: &Value| record["commits"] == true;
    if !records.iter().any(commits) {
        return send_records(&settings.create().unwrap(), topic, records).await;
    }
    settings.set("transactional.id", &topic.name);
    let producer: FutureProducer = settings.create().unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    for transaction in records.split_inclusive(commits) {
        producer.begin_transaction().unwrap();
        send_records(&producer, topic, transaction).await;
        producer.commit_transaction(PATIENCE).unwrap();
    }
}

async fn send_records(producer: &FutureProducer, topic: &Topic, records: &[Value]) {
    let mut deliveries = Vec::new();
    for record in records {
        let mut headers = OwnedHeaders::new();
        for (key, value) in record["headers"].as_object().into_iter().flatten() {
            let binary = value.get("hex").map(from_hex);
            headers = headers.insert(Header {
                key,
                value: value.as_str().map(str::as_bytes).or(binary.as_deref()),
            });
        }
        let key = bytes(record, "key", "binary_key").unwrap();
        let value = bytes(record, "text", "value");
        let mut record = FutureRecord::to(&topic.name)
            .partition(partition(record))
            .key(&key)
            .headers(headers);
        record.payload = value.as_deref();
        deliveries.push(producer.send_result(record).unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap().unwrap();
    }
}

/// The producer had deleted the chunks of finished copies. Fillers take their offsets.
pub(crate) async fn restore_chunks(release: Release, bed: &Bed) {
    let chunks = json_lines(release, "snapshot.jsonl");
    let first = chunks[0]["offset"].as_i64().unwrap();
    let fillers = (0..first).map(|_| chunks[0].clone());
    let records = Vec::from_iter(fillers.chain(chunks.iter().cloned()));
    let topic = side_topic(&bed.topic, ".snapshot");
    restore_records(&topic, 1, &records).await;
    topic.delete_before(first).await;
}

/// Restores the dump of the subscriber for the bed's topic.
pub(crate) async fn restore_subscriber(release: Release, bed: &Bed) -> Session {
    let restoring = bed.subscriber().await;
    restoring.run(&release.read("subscriber.sql")).await;
    restoring.run(AS_IF_IN_PLACE).await;
    let rename = format!("UPDATE walbraid.streams SET topic = '{}'", bed.topic.name);
    restoring.run(&rename).await;
    restoring
}

/// Restores the topic and the subscriber of 0.1.0 with schema 3.
pub(crate) async fn restore_schema_3(bed: &Bed) {
    restore_records(&bed.topic, 1, &json_lines(V0_1_SCHEMA_3, "records.jsonl")).await;
    let restoring = bed.subscriber().await;
    restoring.run(&V0_1_SCHEMA_3.read("subscriber.sql")).await;
    let rename = format!("UPDATE walbraid.streams SET topic = '{}'", bed.topic.name);
    restoring.run(&rename).await;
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

/// Restores the topic, the control topic and the subscriber of a stream named `released`.
pub(crate) async fn restore_stream(release: Release, bed: &Bed, partitions: i32) {
    let names = [(PREFIX, &*bed.name), ("walbraid.released", &bed.topic.name)];
    let records = json_lines(release, "records.jsonl");
    let control = renamed_lines(release, "control.jsonl", &names);
    let control_topic = side_topic(&bed.topic, ".control");
    tokio::join!(
        restore_records(&bed.topic, partitions, &records),
        restore_records(&control_topic, 1, &control),
        restore_subscriber(release, bed),
    );
}

/// The configuration for [`restore_stream`], which has no publisher.
pub(crate) fn configure_restored(bed: &Bed) -> Config {
    let mut config = Config::new("released").bare();
    config
        .text("publisher", "slot", "released")
        .text("kafka", "bootstrap.servers", &bed.topic.kafka)
        .text("kafka", "topic", &bed.topic.name)
        .text("kafka", "group.id", &bed.topic.name)
        .text("registry", "url", &bed.stack.addresses.registry_url)
        .text("subscriber", "url", &bed.subscriber_url)
        .text("snapshot", "mode", "initial")
        .set("snapshot", "partitions", 1);
    config
}

pub(crate) async fn connect(url: &str) -> Sql {
    let options = ConnectOptions::parse(url, &Environment::empty()).unwrap();
    // A switch may have closed the database.
    let writable = [("default_transaction_read_only", "off")];
    walbraid_wire::sql(&options, &writable).await.unwrap()
}

/// Upgrades schema `walbraid` in the databases that have it, as a command that writes does.
pub(crate) async fn upgrade_schemas(bed: &Bed) {
    for url in [&bed.subscriber_url, &bed.publisher_url] {
        let sql = connect(url).await;
        if schema::version(&sql).await.unwrap().is_some() {
            schema::upgrade(&sql).await.unwrap();
        }
    }
}

/// A release's configuration after the changelog's step for those who keep the former behavior.
pub(crate) fn keep_former_defaults(text: &str) -> String {
    let mut keys: toml::Table = text.parse().unwrap();
    for (section, key, value) in BARE_STREAM {
        if section != "export" || keys.contains_key(section) {
            let section = keys.entry(section).or_insert(toml::Table::new().into());
            section
                .as_table_mut()
                .unwrap()
                .entry(key)
                .or_insert(value.into());
        }
    }
    let comments = text
        .split_inclusive('\n')
        .filter(|line| line.starts_with('#'));
    String::from_iter(comments) + &keys.to_string()
}

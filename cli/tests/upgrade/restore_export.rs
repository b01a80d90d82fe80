//! Puts a release's export back on the test's servers, and compares how it continues.

use std::collections::BTreeSet;

use rdkafka::Message;
use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::topic::Topic;

use crate::Release;
use crate::restore::{
    PREFIX, find_topic_id, from_hex, json_lines, renamed_lines, restore_chunks, restore_offsets,
    restore_records, restore_schemas, restore_stream, side_topic,
};

/// The fixtures treat the topic of logical messages as that of a table `message`.
fn table_topic(bed: &Bed, table: &str) -> Topic {
    let schema = if table == "message" { "" } else { "public." };
    Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{}.{schema}{table}", bed.name),
    }
}

pub(crate) fn state_topic(bed: &Bed) -> Topic {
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

/// Restores the table topics and the state. The latter gets the new ids of those topics, because
/// the exporter takes another id as a sign that events were lost.
async fn restore_export(release: Release, bed: &Bed) {
    let events = json_lines(release, "events.jsonl");
    let mut ids = Vec::new();
    for stored in json_lines(release, "topic-ids.jsonl") {
        let table = stored["table"].as_str().unwrap();
        let topic = table_topic(bed, table);
        restore_records(&topic, 1, &events_of(&events, table)).await;
        let id = find_topic_id(&topic).await;
        ids.push((stored["id"].as_str().unwrap().to_owned(), id));
    }
    ids.push((PREFIX.to_owned(), bed.name.clone()));
    let ids = Vec::from_iter(ids.iter().map(|(old, new)| (old.as_str(), new.as_str())));
    let state = renamed_lines(release, "export-state.jsonl", &ids);
    restore_records(&state_topic(bed), 1, &state).await;
}

/// Restores the registry, which must be empty, all topics, the group and the subscriber.
pub(crate) async fn restore_stream_with_export(release: Release, bed: &Bed, partitions: i32) {
    let schemas = renamed_lines(release, "schemas.jsonl", &[(PREFIX, &bed.name)]);
    tokio::join!(
        restore_schemas(&schemas, &bed.stack.addresses.registry_url),
        restore_stream(release, bed, partitions),
        restore_chunks(release, bed),
        restore_export(release, bed),
    );
    restore_offsets(release, &bed.topic, &bed.topic.name).await;
}

/// Removes the schema id from Avro bytes if it is a new one, because those depend on the order of
/// registration. An event of an unchanged table must keep its stored schema.
fn without_new_id(framed: &[u8], stored_schemas: usize) -> &[u8] {
    let id = u32::from_be_bytes(framed[1..5].try_into().unwrap());
    let is_new = id as usize > stored_schemas;
    if is_new { &framed[5..] } else { framed }
}

/// The stored events are followed by exactly those that the release itself went on to write.
pub(crate) async fn assert_exported(release: Release, bed: &Bed) {
    let stored_schemas = json_lines(release, "schemas.jsonl").len();
    let comparable = |framed: &[u8]| without_new_id(framed, stored_schemas).to_vec();
    let stored = json_lines(release, "events.jsonl");
    let resumed = json_lines(release, "resumed-events.jsonl");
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
            if let Some(end) = expected.get("end").map(from_hex) {
                assert!(found.payload().unwrap().ends_with(&end), "{expected}");
            }
            if let (Some(value), Some(rows)) = (&mut value, &rows) {
                value.truncate(rows.len());
            }
            assert_eq!(value, rows, "{expected}");
        }
        topic.delete().await;
    }
}

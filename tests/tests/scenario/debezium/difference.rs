//! Compares the export's events with Debezium's.
//!
//! Keys and schemas must be equal byte for byte, and each partition must hold the same events in
//! the same order. This module and `schema_differences.txt` hold every exception. The page "Export
//! behavior" lists each of them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::topics::DecodedEvent;

const INFINITY: i64 = 9_223_372_036_825_200_000;
const MINUS_INFINITY: i64 = -9_223_372_036_832_400_000;

/// The first differences, each with its topic, partition and place.
pub(super) fn list_differences(ours: Vec<DecodedEvent>, theirs: Vec<DecodedEvent>) -> Vec<String> {
    let mut found = Vec::new();
    let mut theirs = remove_empty_transactions(theirs);
    for event in &mut theirs {
        // Each line has a part of Debezium's schema, and the same part of the export's.
        for line in include_str!("schema_differences.txt").lines() {
            let (from, to) = line.split_once(" => ").unwrap();
            event.schema = event.schema.replace(from, to);
        }
        restore_earlier_values("", &mut event.value);
    }
    compare_values("", &group_events(ours), &group_events(theirs), &mut found);
    found.truncate(30);
    found
}

/// The export keeps the values of Debezium 3.6 for geometries, `varbit(1)` and infinite timestamps.
fn restore_earlier_values(name: &str, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|key, one| name != "c_geometry" || key != "extensions" || !one.is_null());
            for (key, field) in fields {
                restore_earlier_values(key, field);
            }
        }
        Value::Array(items) => {
            for item in items {
                restore_earlier_values(name, item);
            }
        }
        Value::String(bits) if name == "c_varbit_1" => *value = (!bits.is_empty()).into(),
        Value::Number(time) if name.starts_with("c_timestamp") => match time.as_i64() {
            Some(i64::MAX) => *value = INFINITY.into(),
            Some(i64::MIN) => *value = MINUS_INFINITY.into(),
            Some(ms @ (INFINITY | MINUS_INFINITY)) => *value = (ms / 1000).into(),
            _ => {}
        },
        _ => {}
    }
}

/// Only Debezium has BEGIN and END for a transaction without events.
fn remove_empty_transactions(mut events: Vec<DecodedEvent>) -> Vec<DecodedEvent> {
    let read_xid = |event: &DecodedEvent| {
        let id = event.value["id"]
            .as_str()
            .filter(|_| event.topic == "transaction")?;
        Some(id.split_once(':')?.0.to_owned())
    };
    let empty = events
        .iter()
        .filter(|event| event.value["event_count"] == 0);
    let empty = BTreeSet::from_iter(empty.filter_map(read_xid));
    events.retain(|event| read_xid(event).is_none_or(|xid| !empty.contains(&xid)));
    events
}

/// The events of each partition. Those without a key have no fixed partition, and are sorted.
fn group_events(events: Vec<DecodedEvent>) -> Value {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for mut event in events {
        if !remove_known_differences(&mut event) {
            continue;
        }
        let partition = event.key.as_ref().map(|_| event.partition);
        let key = event.key.map(|key| key.escape_ascii().to_string());
        let parts = json!({
            "key": key, "schema": event.schema, "value": event.value, "headers": event.headers,
        });
        groups
            .entry((event.topic, partition))
            .or_default()
            .push(parts);
    }
    let name_group = |((topic, partition), mut events): ((String, Option<i32>), Vec<Value>)| {
        if partition.is_none() {
            events.sort_by_cached_key(Value::to_string);
        }
        (format!("{topic}[{partition:?}]"), events)
    };
    groups.into_iter().map(name_group).collect()
}

/// Returns false if the event is not compared at all.
fn remove_known_differences(event: &mut DecodedEvent) -> bool {
    event
        .headers
        .retain(|(name, _)| !name.starts_with("__debezium.context."));
    if event.topic.starts_with("outbox.") {
        return true;
    }
    let value = &mut event.value;
    if value.is_null() {
        // Debezium's flattened delete in JSON has a schema, and its keyless table has tombstones.
        event.schema.clear();
        return event.key.is_some();
    }
    if event.topic == "transaction" {
        // The LSN in the id differs, and so do the key and its partition.
        event.key = None;
        keep_xid(&mut value["id"]);
        if let Some(collections) = value["data_collections"].as_array_mut() {
            collections.sort_by_cached_key(Value::to_string);
        }
        return true;
    }
    let schema: Value = serde_json::from_str(&event.schema).unwrap_or_default();
    if value.get("op").is_none() {
        adjust_row(value, &schema);
        adjust_added_fields(event);
        return true;
    }
    let before = &schema["fields"][0];
    let row_schema = before["type"].get(1).unwrap_or(before);
    for name in ["before", "after"] {
        adjust_row(&mut value[name], row_schema);
    }
    for name in ["ts_ms", "ts_us", "ts_ns"] {
        keep_type(&mut value[name]);
    }
    if let Some(id) = value["transaction"].get_mut("id") {
        keep_xid(id);
    }
    let is_copied = value["op"] == "r";
    let source = &mut value["source"];
    if source["snapshot"].is_null() {
        // Debezium leaves it to the converter to write the default.
        source["snapshot"] = "false".into();
    }
    keep_type(&mut source["version"]);
    // The first number is the last commit that each program has read.
    let sequence: Value = source["sequence"].as_str().unwrap().parse().unwrap();
    source["sequence"] = sequence[1].clone();
    if is_copied {
        // Each program takes its own snapshot, and reads the tables in its own order.
        for name in ["ts_ms", "ts_us", "ts_ns", "lsn", "sequence"] {
            keep_type(&mut source[name]);
        }
        source["txId"] = Value::Null;
        source["snapshot"] = (source["snapshot"] != "false").into();
    }
    true
}

/// The same exceptions as in an envelope, for the fields that a flattened event takes from it.
fn adjust_added_fields(event: &mut DecodedEvent) {
    let is_copied = event.value["__op"] == "r";
    for (name, value) in event.value.as_object_mut().into_iter().flatten() {
        match name.as_str() {
            "__ts_ms" => keep_type(value),
            "__lsn" | "__source_ts_ms" | "__snapshot" if is_copied => keep_type(value),
            "__txId" if is_copied => *value = Value::Null,
            _ => {}
        }
    }
    event
        .headers
        .retain(|(name, _)| !is_copied || name != "__lsn");
}

fn adjust_row(row: &mut Value, schema: &Value) {
    let Some(row) = row.as_object_mut() else {
        return;
    };
    if let Some(Value::String(text)) = row.get("c_hstore_wide") {
        // The keys are in another order.
        row["c_hstore_wide"] = serde_json::from_str(text).unwrap();
    }
    if let Some(Value::String(hash)) = row.get_mut("phone") {
        // Debezium cuts a hash to the column's declared length.
        hash.truncate(12);
    }
    for field in schema["fields"].as_array().into_iter().flatten() {
        let name = field
            .get("field")
            .unwrap_or(&field["name"])
            .as_str()
            .unwrap();
        let value = &mut row[name];
        if value.is_null() {
            // Kafka Connect's converters replace NULL with the field's default.
            *value = field["default"].clone();
        }
    }
}

fn keep_type(value: &mut Value) {
    *value = json!({"is_number": value.is_number(), "is_string": value.is_string()});
}

fn keep_xid(id: &mut Value) {
    *id = id.as_str().unwrap().split_once(':').unwrap().0.into();
}

fn compare_values(path: &str, ours: &Value, theirs: &Value, found: &mut Vec<String>) {
    match (ours, theirs) {
        _ if ours == theirs => {}
        (Value::Object(left), Value::Object(right))
            if left.keys().any(|name| right.contains_key(name)) =>
        {
            for name in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                let absent = json!("(absent)");
                let [ours, theirs] = [left, right].map(|side| side.get(name).unwrap_or(&absent));
                compare_values(&format!("{path}/{name}"), ours, theirs, found);
            }
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            for (index, (ours, theirs)) in left.iter().zip(right).enumerate() {
                compare_values(&format!("{path}/{index}"), ours, theirs, found);
            }
        }
        _ => {
            let (ours, theirs) = (ours.to_string(), theirs.to_string());
            let same = ours
                .chars()
                .zip(theirs.chars())
                .take_while(|(a, b)| a == b)
                .count();
            let cut = |text: &str| {
                String::from_iter(text.chars().skip(same.saturating_sub(60)).take(160))
            };
            found.push(format!(
                "{path}\n  walbraid: {}\n  Debezium: {}",
                cut(&ours),
                cut(&theirs)
            ));
        }
    }
}

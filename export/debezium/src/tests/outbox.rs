//! The expansion of JSON payloads, and the reader of JSON that it uses.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::parse::json::{JsonKind, JsonNode};

fn route(payload: &str, format: EventFormat) -> OutboxRecord {
    let settings = EventSettings {
        format,
        has_json_schemas: false,
        ..build_settings()
    };
    route_message(format!(r#"{{"payload": {payload}}}"#).as_bytes(), &settings)
}

fn convert_node(node: &JsonNode<'_>) -> Option<Json> {
    Some(match &node.kind {
        JsonKind::Array(items) => items.iter().map(convert_node).collect::<Option<_>>()?,
        JsonKind::Object(members) => {
            let convert = |(name, value): &(std::borrow::Cow<'_, str>, _)| {
                Some((name.to_string(), convert_node(value)?))
            };
            Json::Object(members.iter().map(convert).collect::<Option<_>>()?)
        }
        JsonKind::String(text) => json!(text),
        _ => node.text.parse().ok()?,
    })
}

#[test]
fn a_payload_that_no_schema_holds_stays_text() {
    for (payload, expanded) in [
        (
            r#"{"b": 1, "a": [1, 2.5, null], "n": null, "e": []}"#,
            Some(r#"{"b":1,"a":[1.0,2.5,null]}"#),
        ),
        (
            r#"{"a": [{"x": 1}, {"y": {"z": true}}]}"#,
            Some(r#"{"a":[{"x":1,"y":null},{"x":null,"y":{"z":true}}]}"#),
        ),
        (
            r#"{"a": 0.30000000000000004}"#,
            Some(r#"{"a":0.30000000000000004}"#),
        ),
        (r#"{"a": [1, "x"]}"#, None),
        (r#"{"a": [null]}"#, None),
        (r#"{"a": 12345678901234567890}"#, None),
        (r#"{"a": [9007199254740993, 0.5]}"#, None),
        (r#"{"a": 1e999}"#, None),
    ] {
        let value = String::from_utf8(route(payload, EventFormat::Json).value.bytes.unwrap());
        let expected = expanded.map_or_else(|| json!(payload).to_string(), str::to_owned);
        assert_eq!(value.unwrap(), expected);
    }
}

#[test]
fn random_documents_are_read_as_by_serde_and_give_valid_avro() {
    let tokens = [
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        " ",
        "1",
        "-2.5e3",
        "null",
        "true",
        "\"a\"",
        "\"a b\":",
        "\"a_b\":",
        "\"\":",
        "\"\\u00fc\\\"\"",
        "\"\\ud800\"",
        "é",
        "{\"a\":",
        "[{\"1\":1}]",
    ];
    let (mut random, mut valid) = (StdRng::seed_from_u64(44), 0);
    for _ in 0..200_000 {
        let length = random.random_range(1..8);
        let text =
            String::from_iter((0..length).map(|_| tokens[random.random_range(0..tokens.len())]));
        let (ours, theirs) = (JsonNode::parse(&text), text.parse::<Json>().ok());
        let Some(theirs) = theirs else { continue };
        assert_eq!(ours.as_ref().and_then(convert_node), Some(theirs), "{text}");
        valid += 1;
        let value = route(&format!(r#"{{"v": {text}}}"#), EventFormat::Avro).value;
        let schema = Schema::parse_str(&value.schema.unwrap()).unwrap();
        let (reader, bytes) = (
            GenericDatumReader::builder(&schema).build(),
            value.bytes.unwrap(),
        );
        let mut datum = &bytes[5..];
        assert!(
            reader.unwrap().read_value(&mut datum).is_ok() && datum.is_empty(),
            "{text}"
        );
    }
    assert!(valid > 1_000);
    assert!(JsonNode::parse(&format!("{}{}", "[".repeat(99_999), "]".repeat(99_999))).is_none());
}

#[test]
fn required_bytes_follow_the_schema_id_without_a_length() {
    let case = TableCase::of_type("bytea", -1).with_fact("is_required", json!(true));
    let case = case.with_settings(|s| {
        (s.outbox.route_column, s.outbox.key_column) = ("id".into(), "id".into());
        s.outbox.payload_column = "v".into();
    });
    let mut encoder = OutboxEncoder::new(&case.table, &case.read_facts(), &case.settings).unwrap();
    let new = case.encode_row(&["1", &format!("\\x{}", "ab".repeat(200))]);
    let mut value = encoder
        .encode(RowChange::Insert { new: &new })
        .unwrap()
        .unwrap()
        .value;
    value.set_schema_id(7);
    assert_eq!(value.schema.unwrap(), "\"bytes\"");
    assert_eq!(
        value.bytes.unwrap(),
        [&[0, 0, 0, 0, 7][..], &[0xab; 200]].concat()
    );
}

//! Tests of the encoders through their public interface. apache-avro and serde_json read the bytes.
//!
//! `tests/tests/scenario/debezium.rs` compares the same output with Debezium's.

#![allow(clippy::unwrap_used)]

mod events;
mod keys;
mod masks;
mod outbox;
mod outbox_keys;
mod random;
mod removal;
mod schemas;
mod values;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as AvroValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Carrier, Column, Identity, Lsn, Stop, Table, row};

use crate::buffer::KafkaEvent;
use crate::settings::OutboxSettings;
use crate::*;

/// Stand-ins for the values that have no text.
const NULL: &str = "<null>";
const UNCHANGED: &str = "<unchanged>";

/// The settings of an unconfigured Debezium connector.
fn build_settings() -> EventSettings {
    EventSettings {
        has_tombstones: true,
        has_json_schemas: true,
        toast_placeholder: "__debezium_unavailable_value".to_owned(),
        route_key_field: "__dbz__physicalTableIdentifier".to_owned(),
        outbox: OutboxSettings {
            topic: format!("outbox.event.{ROUTE_VARIABLE}"),
            id_column: "id".to_owned(),
            key_column: "aggregateid".to_owned(),
            route_column: "aggregatetype".to_owned(),
            payload_column: "payload".to_owned(),
            ..OutboxSettings::default()
        },
        ..EventSettings::default()
    }
}
const NOT_SENT: &str = "<not sent>";

/// A table `public.t` whose first column is the primary key `id`.
#[derive(Clone)]
struct TableCase {
    table: Table,
    facts: Json,
    settings: EventSettings,
}

impl TableCase {
    fn new() -> Self {
        let mut case = Self {
            table: Table {
                schema: "public".into(),
                name: "t".into(),
                identity: Identity::Default,
                columns: Vec::new(),
            },
            facts: json!({
                "database": "db", "is_known": true, "primary_key": ["id"], "columns": [],
            }),
            settings: EventSettings {
                topic_prefix: "p".into(),
                ..build_settings()
            },
        }
        .with_column("id", "int4", -1);
        case.table.columns[0].key = true;
        case
    }

    /// A table with one more column, `v`.
    fn of_type(type_name: &str, modifier: i32) -> Self {
        Self::new().with_column("v", type_name, modifier)
    }

    /// A type without a schema is built in, and one whose name starts with `_` is an array.
    fn with_column(mut self, name: &str, type_name: &str, type_modifier: i32) -> Self {
        let (schema, short) = type_name
            .split_once('.')
            .unwrap_or(("pg_catalog", type_name));
        let type_name = format!("{schema}.{short}");
        let element = short
            .strip_prefix('_')
            .map(|name| json!({"name": format!("{schema}.{name}")}));
        let facts = json!({"name": name, "type": {"name": type_name}, "element_type": element});
        self.facts["columns"].as_array_mut().unwrap().push(facts);
        self.table.columns.push(Column {
            name: name.into(),
            carrier: Carrier::of(&type_name),
            type_name,
            type_modifier,
            key: false,
        });
        self
    }

    /// Sets a fact of the last column.
    fn with_fact(mut self, name: &str, value: Json) -> Self {
        self.facts["columns"][self.table.columns.len() - 1][name] = value;
        self
    }

    fn with_settings(mut self, change: impl FnOnce(&mut EventSettings)) -> Self {
        change(&mut self.settings);
        self
    }

    fn with_full_identity(mut self) -> Self {
        self.table.identity = Identity::Full;
        self.table
            .columns
            .iter_mut()
            .for_each(|column| column.key = true);
        self
    }

    fn read_facts(&self) -> TableFacts {
        serde_json::from_value(self.facts.clone()).unwrap()
    }

    fn build(&self) -> Result<TableEncoder, Stop> {
        TableEncoder::new(&self.table, &self.read_facts(), &self.settings)
    }

    fn encode_row(&self, texts: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        for (column, text) in self.table.columns.iter().zip(texts) {
            match *text {
                NULL => row::write_null(&mut out),
                UNCHANGED => row::write_unchanged(&mut out),
                NOT_SENT => row::write_not_sent(&mut out),
                _ => row::write_text(column.carrier, text.as_bytes(), &mut out).unwrap(),
            }
        }
        out
    }

    /// The change's events as `key`, `value` and `header`. Both formats must give the same.
    fn encode(&self, change: RowChange<'_>) -> Result<Vec<Json>, EncodeError> {
        let [avro, json] = [EventFormat::Avro, EventFormat::Json].map(|format| {
            let mut encoder = self
                .clone()
                .with_settings(|settings| settings.format = format)
                .build()?;
            encoder.set_schema_ids(7, 8);
            let mut out = EventBuffer::default();
            let result = encoder.encode(change, &example_source(), None, &mut out);
            assert!(result.is_ok() || out.is_empty());
            result.map(|()| decode_events(&out, encoder.key_schema(), encoder.value_schema()))
        });
        assert_eq!(avro, json);
        json
    }

    /// The field `v` of the event for a text, which must be the same from a change and from a copy.
    fn convert(&self, text: &str) -> Result<Json, EncodeError> {
        let escaped = [
            ("\\", "\\\\"),
            ("\t", "\\t"),
            ("\n", "\\n"),
            ("\r", "\\r"),
            ("\x0b", "\\v"),
        ]
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        let line = format!("1\t{}", if text == NULL { "\\N" } else { &escaped });
        let new = self.encode_row(&["1", text]);
        let [inserted, copied] = [
            RowChange::Insert { new: &new },
            RowChange::Read {
                line: line.as_bytes(),
            },
        ]
        .map(|change| Ok(self.encode(change)?[0]["value"]["after"]["v"].take()));
        assert_eq!(inserted, copied);
        inserted
    }
}

fn example_source() -> EventSource {
    EventSource {
        xid: 9,
        commit_lsn: Lsn(200),
        previous_end_lsn: Lsn(100),
        end_lsn: Lsn(248),
        commit_time_us: 1_234_567,
        now_us: 2_000_001,
        ..EventSource::default()
    }
}

fn parse_patterns(texts: &[&str]) -> Vec<Pattern> {
    texts
        .iter()
        .map(|text| Pattern::of_columns(text).unwrap())
        .collect()
}

/// Asserts that the error names the table and `setting`, and returns its text.
#[track_caller]
fn assert_refused<T: std::fmt::Debug>(
    result: Result<T, impl Into<EncodeError>>,
    setting: &str,
) -> String {
    let text = result.map_err(Into::into).unwrap_err().to_string();
    assert!(
        text.contains("\"public.t\"") && text.contains(setting),
        "{text}"
    );
    text
}

fn decode_events(out: &EventBuffer, key: Option<&str>, value: Option<&str>) -> Vec<Json> {
    let decode_event = |event: KafkaEvent<'_>| {
        json!({
            "key": event.key.map(|bytes| decode_record(bytes, key, 7)),
            "value": event.value.map(|bytes| decode_record(bytes, value, 8)),
            "header": event.header.map(|h| (h.name, std::str::from_utf8(h.value).unwrap())),
        })
    };
    out.iter().map(decode_event).collect()
}

fn decode_record(bytes: &[u8], schema: Option<&str>, id: u8) -> Json {
    let Some(schema) = schema else {
        return serde_json::from_slice::<Json>(bytes).unwrap()["payload"].take();
    };
    // Read as plain bytes, a decimal keeps its exact length.
    let schema = Schema::parse_str(&schema.replace(r#","logicalType":"decimal""#, "")).unwrap();
    let mut rest = bytes.strip_prefix(&[0, 0, 0, 0, id]).unwrap();
    let value = GenericDatumReader::builder(&schema)
        .build()
        .unwrap()
        .read_value(&mut rest)
        .unwrap();
    assert!(rest.is_empty());
    to_json(value)
}

/// An Avro value as `JsonConverter` would write it.
fn to_json(value: AvroValue) -> Json {
    let parse_float = |text: String| match text.as_str() {
        "NaN" => json!("NaN"),
        "inf" => json!("Infinity"),
        "-inf" => json!("-Infinity"),
        _ => serde_json::from_str(&text).unwrap(),
    };
    match value {
        AvroValue::Union(_, value) => to_json(*value),
        AvroValue::Record(fields) => fields
            .into_iter()
            .map(|(name, value)| (name, to_json(value)))
            .collect(),
        AvroValue::Array(items) => items.into_iter().map(to_json).collect(),
        AvroValue::Bytes(bytes) => STANDARD.encode(bytes).into(),
        AvroValue::Float(value) => parse_float(format!("{value:?}")),
        AvroValue::Double(value) => parse_float(format!("{value:?}")),
        other => other.try_into().unwrap(),
    }
}

/// The type modifier of `numeric(precision, scale)`.
fn numeric_modifier(precision: i32, scale: i32) -> i32 {
    (precision << 16 | scale & 0x7ff) + 4
}

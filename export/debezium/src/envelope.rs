//! The schema of an event's value, and its `source` block.

use crate::change::EventSource;
use crate::field_type::enum_schema;
use crate::schema::ConnectType::{Int64, String};
use crate::schema::{ConnectSchema, ConnectType};
use crate::writer::ValuePresence::{Optional, OptionalWithDefault};
use crate::writer::{ValueWriter, push_digits};

/// `source.version`: the release of Debezium whose format this is, and the actual writer.
pub(crate) const VERSION: &str = "3.6.1.walbraid";
const SNAPSHOT_MARKS: &str =
    "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";

/// The schema of the `transaction` block.
pub(crate) fn block_schema() -> ConnectSchema {
    let block = ConnectType::of_fields([
        ("id", String.required()),
        ("total_order", Int64.required()),
        ("data_collection_order", Int64.required()),
    ]);
    block.named("event.block").into_optional()
}

/// The schema of an event whose `before` and `after` have the schema `row`.
pub(crate) fn envelope_schema(namespace: &str, row: ConnectSchema) -> ConnectSchema {
    let fields = ConnectType::of_fields([
        ("before", row.clone().into_optional()),
        ("after", row.into_optional()),
        ("source", source_schema()),
        ("transaction", block_schema()),
        ("op", String.required()),
        ("ts_ms", Int64.optional()),
        ("ts_us", Int64.optional()),
        ("ts_ns", Int64.optional()),
    ]);
    ConnectSchema {
        version: Some(2),
        ..fields.named(&format!("{namespace}.Envelope"))
    }
}

/// The schema of `source.snapshot`.
pub(crate) fn snapshot_schema() -> ConnectSchema {
    ConnectSchema {
        default: Some(br#""false""#.into()),
        ..enum_schema(SNAPSHOT_MARKS).into_optional()
    }
}

pub(crate) fn source_schema() -> ConnectSchema {
    ConnectType::of_fields([
        ("version", String.required()),
        ("connector", String.required()),
        ("name", String.required()),
        ("ts_ms", Int64.required()),
        ("snapshot", snapshot_schema()),
        ("db", String.required()),
        ("sequence", String.optional()),
        ("ts_us", Int64.optional()),
        ("ts_ns", Int64.optional()),
        ("schema", String.required()),
        ("table", String.required()),
        ("txId", Int64.optional()),
        ("lsn", Int64.optional()),
        ("xmin", Int64.optional()),
        ("origin", String.optional()),
        ("origin_lsn", Int64.optional()),
    ])
    .named("io.debezium.connector.postgresql.Source")
}

/// The encoder of the `source` block.
#[derive(Debug)]
pub(crate) struct SourceEncoder {
    pub(crate) topic_prefix: Box<str>,
    pub(crate) database: Box<str>,
}

impl SourceEncoder {
    pub(crate) fn write_source(
        &self,
        (schema, table): (&str, &str),
        source: &EventSource,
        writer: &mut ValueWriter<'_>,
        buffer: &mut Vec<u8>,
    ) {
        buffer.clear();
        push_sequence(source, buffer);
        writer.begin_struct();
        writer
            .begin_field("version")
            .write_string(VERSION.as_bytes());
        writer.begin_field("connector").write_string(b"postgresql");
        writer
            .begin_field("name")
            .write_string(self.topic_prefix.as_bytes());
        writer
            .begin_field("ts_ms")
            .write_int(source.commit_time_us.div_euclid(1000));
        writer
            .begin_field("snapshot")
            .mark_present(OptionalWithDefault)
            .write_string(source.snapshot.name().as_bytes());
        writer
            .begin_field("db")
            .write_string(self.database.as_bytes());
        writer
            .begin_field("sequence")
            .mark_present(Optional)
            .write_string(buffer);
        write_fine_times(source.commit_time_us, writer);
        writer.begin_field("schema").write_string(schema.as_bytes());
        writer.begin_field("table").write_string(table.as_bytes());
        writer
            .begin_field("txId")
            .write_optional_int((source.xid != 0).then_some(source.xid.into()));
        writer
            .begin_field("lsn")
            .write_optional_int(Some(source.choose_lsn().0.cast_signed()));
        writer.begin_field("xmin").write_null(Optional);
        writer.begin_field("origin");
        match &source.origin {
            Some(origin) => writer
                .mark_present(Optional)
                .write_string(origin.name.as_bytes()),
            None => writer.write_null(Optional),
        }
        let origin_lsn = source
            .origin
            .as_ref()
            .map(|origin| origin.lsn.0.cast_signed());
        writer
            .begin_field("origin_lsn")
            .write_optional_int(origin_lsn);
        writer.end_struct();
    }
}

/// Writes the fields `ts_us` and `ts_ns`.
pub(crate) fn write_fine_times(time_us: i64, writer: &mut ValueWriter<'_>) {
    writer
        .begin_field("ts_us")
        .write_optional_int(Some(time_us));
    writer
        .begin_field("ts_ns")
        .write_optional_int(time_us.checked_mul(1000));
}

/// Appends a JSON array of two LSNs: the end of the previous transaction, and this event's.
pub(crate) fn push_sequence(source: &EventSource, out: &mut Vec<u8>) {
    if source.previous_end_lsn.is_invalid() {
        out.extend_from_slice(b"[null");
    } else {
        out.extend_from_slice(b"[\"");
        push_digits(out, source.previous_end_lsn.0, 1);
        out.push(b'"');
    }
    out.extend_from_slice(b",\"");
    push_digits(out, source.choose_lsn().0, 1);
    out.extend_from_slice(b"\"]");
}

//! Writes the fields and headers that a flattened event takes from its envelope.

use std::ops::Range;

use walbraid_schemas::{Stop, Table};

use crate::buffer::EventBuffer;
use crate::change::{EventSource, SnapshotMark};
use crate::envelope::{SourceEncoder, VERSION, push_sequence, snapshot_schema};
use crate::refusal;
use crate::schema::{ConnectSchema, ConnectType};
use crate::settings::{AddedField, EnvelopeField as Field, FlatDeletes, FlattenSettings};
use crate::transaction::{EventOrder, format_id};
use crate::writer::ValuePresence::Optional;
use crate::writer::ValueWriter;

pub(crate) const DELETED_FIELD: &str = "__deleted";

/// An event's envelope without its rows.
pub(crate) struct EnvelopeValues<'a> {
    pub(crate) op: &'a str,
    pub(crate) table: &'a Table,
    pub(crate) names: &'a SourceEncoder,
    pub(crate) source: &'a EventSource,
    pub(crate) order: Option<EventOrder>,
}

enum FieldValue<'a> {
    Text(&'a [u8]),
    Number(i64),
}

/// Appends the schemas of the added fields to those of the row.
pub(crate) fn extend_row_type(
    table: &Table,
    settings: &FlattenSettings,
    row: &mut ConnectType,
) -> Result<(), Stop> {
    let ConnectType::Struct(fields) = row else {
        return Ok(());
    };
    let mut add_field = |name: &str, schema: ConnectSchema| {
        if fields.iter().any(|(own, _)| own == name) {
            return Err(refusal::refuse_added_field(table, name));
        }
        fields.push((name.to_owned(), schema));
        Ok(())
    };
    if settings.deletes == FlatDeletes::Rewrite {
        add_field(DELETED_FIELD, ConnectType::String.optional())?;
    }
    for added in &settings.fields {
        add_field(&added.name, describe_field(added.field))?;
    }
    Ok(())
}

fn describe_field(field: Field) -> ConnectSchema {
    match field {
        Field::Snapshot => ConnectSchema {
            default: None,
            ..snapshot_schema()
        },
        Field::EventTime(_)
        | Field::CommitTime(_)
        | Field::Xid
        | Field::Lsn
        | Field::Xmin
        | Field::OriginLsn
        | Field::TotalOrder
        | Field::TableOrder => ConnectType::Int64.optional(),
        Field::Operation
        | Field::Version
        | Field::Connector
        | Field::Prefix
        | Field::Database
        | Field::Sequence
        | Field::Schema
        | Field::Table
        | Field::Origin
        | Field::TransactionId => ConnectType::String.optional(),
    }
}

impl EnvelopeValues<'_> {
    /// Writes the fields that [`extend_row_type`] has added.
    pub(crate) fn write_fields(
        &self,
        settings: &FlattenSettings,
        writer: &mut ValueWriter<'_>,
        buffer: &mut Vec<u8>,
    ) {
        if settings.deletes == FlatDeletes::Rewrite {
            let text: &[u8] = if self.op == "d" { b"true" } else { b"false" };
            writer
                .begin_field(DELETED_FIELD)
                .mark_present(Optional)
                .write_string(text);
        }
        for added in &settings.fields {
            writer.begin_field(&added.name);
            match self.read_field(added.field, buffer) {
                Some(FieldValue::Text(text)) => writer.mark_present(Optional).write_string(text),
                Some(FieldValue::Number(number)) => writer.write_optional_int(Some(number)),
                None => writer.write_null(Optional),
            }
        }
    }

    /// Appends headers, and returns their place among the buffer's.
    pub(crate) fn write_headers<'h>(
        &self,
        headers: impl Iterator<Item = &'h AddedField>,
        out: &mut EventBuffer,
    ) -> Range<usize> {
        let start = out.headers.len();
        let mut buffer = Vec::new();
        for added in headers {
            match self.read_field(added.field, &mut buffer) {
                Some(FieldValue::Text(text)) => out.push_header(&added.name, Some(text)),
                Some(FieldValue::Number(number)) => {
                    out.push_header(&added.name, Some(number.to_string().as_bytes()));
                }
                None => out.push_header(&added.name, None),
            }
        }
        start..out.headers.len()
    }

    fn read_field<'v>(&'v self, field: Field, buffer: &'v mut Vec<u8>) -> Option<FieldValue<'v>> {
        use FieldValue::{Number, Text};
        let source = self.source;
        Some(match field {
            Field::Operation => Text(self.op.as_bytes()),
            Field::EventTime(unit_ns) => Number(convert_time(source.now_us, unit_ns)?),
            Field::CommitTime(unit_ns) => Number(convert_time(source.commit_time_us, unit_ns)?),
            Field::Version => Text(VERSION.as_bytes()),
            Field::Connector => Text(b"postgresql"),
            Field::Prefix => Text(self.names.topic_prefix.as_bytes()),
            // In Debezium, "false" is only the default of the envelope's schema.
            Field::Snapshot if source.snapshot == SnapshotMark::No => return None,
            Field::Snapshot => Text(source.snapshot.name().as_bytes()),
            Field::Database => Text(self.names.database.as_bytes()),
            Field::Sequence => {
                buffer.clear();
                push_sequence(source, buffer);
                Text(buffer)
            }
            Field::Schema => Text(self.table.schema.as_bytes()),
            Field::Table => Text(self.table.name.as_bytes()),
            Field::Xid if source.xid != 0 => Number(source.xid.into()),
            Field::Xid | Field::Xmin => return None,
            Field::Lsn => Number(source.choose_lsn().0.cast_signed()),
            Field::Origin => Text(source.origin.as_ref()?.name.as_bytes()),
            Field::OriginLsn => Number(source.origin.as_ref()?.lsn.0.cast_signed()),
            Field::TransactionId => {
                self.order?;
                Text(format_id(source.xid, source.commit_lsn, buffer))
            }
            Field::TotalOrder => Number(self.order?.total),
            Field::TableOrder => Number(self.order?.in_table),
        })
    }
}

fn convert_time(time_us: i64, unit_ns: i64) -> Option<i64> {
    Some(time_us.checked_mul(1_000)?.div_euclid(unit_ns))
}

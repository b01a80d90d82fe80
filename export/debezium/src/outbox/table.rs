//! The outbox record of a row.

use std::sync::Arc;

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, Table, Value};

use super::expansion::expand_json;
use super::{OutboxRecord, RecordPart};
use crate::change::{EncodeError, RowChange};
use crate::convert::{ScratchBuffers, write_value};
use crate::field_type::FieldType;
use crate::key::form::scalar::{OutboxKey, ScalarKey};
use crate::key::form::{KeyForm, KeyLoss};
use crate::mask::RowMasker;
use crate::parse::copy::convert_line;
use crate::parse::json::{JsonKind, JsonNode};
use crate::refusal;
use crate::row::FieldEncoder;
use crate::schema::{ConnectType, RecordFrame, remove_length};
use crate::settings::{BinaryMode, EventSettings, OutboxPayload};
use crate::table::read_row;
use crate::writer::{RowPart, ValuePresence, ValueSyntax, ValueWriter, remove_quotes};

/// Encodes the rows of one definition of an outbox table.
#[derive(Debug)]
pub struct OutboxEncoder {
    table: Table,
    settings: EventSettings,
    masker: RowMasker,
    route: OutboxField,
    key: OutboxField,
    key_column: Arc<ScalarKey>,
    payload: OutboxField,
    headers: Vec<(String, OutboxField)>,
    scratch: ScratchBuffers,
}

/// A column that is a whole key, value or header.
#[derive(Debug)]
struct OutboxField {
    encoder: FieldEncoder,
    frame: RecordFrame,
    /// Whether its schema is bytes, which Confluent's framing writes without their length.
    is_bytes: bool,
}

impl OutboxEncoder {
    /// Fails if the table lacks one of the configured columns.
    pub fn new(table: &Table, facts: &TableFacts, settings: &EventSettings) -> Result<Self, Stop> {
        let build = |name: &str, key: &str| {
            let index = table.columns.iter().position(|column| column.name == name);
            let index =
                index.filter(|_| settings.includes_column(&table.schema, &table.name, name));
            let index = index.ok_or_else(|| refusal::refuse_outbox_column(table, name, key))?;
            let (encoder, schema) = FieldEncoder::new(table, index, facts, settings)
                .ok_or_else(|| refusal::refuse_type(table, &table.columns[index]))?;
            Ok::<_, Stop>(OutboxField {
                is_bytes: matches!(schema.base, ConnectType::Bytes) && !schema.is_optional,
                frame: RecordFrame::new(&schema, settings.into()),
                encoder,
            })
        };
        let (outbox, mut headers) = (&settings.outbox, Vec::new());
        for (column, name) in outbox.list_headers() {
            let key = if headers.is_empty() {
                "outbox_id_column"
            } else {
                "outbox_headers"
            };
            headers.push((name.to_owned(), build(column, key)?));
        }
        let route = build(&outbox.route_column, "outbox_route_column")?;
        let key = build(&outbox.key_column, "outbox_key_column")?;
        let key_column = ScalarKey::new((table, facts), settings, key.encoder.column)?;
        Ok(Self {
            route,
            key,
            key_column: Arc::new(key_column),
            payload: build(&outbox.payload_column, "outbox_payload_column")?,
            masker: RowMasker::new((table, facts), settings, &[])?,
            table: table.clone(),
            settings: settings.clone(),
            scratch: ScratchBuffers::default(),
            headers,
        })
    }

    /// Updates the forms that the key's column has had, and returns why keys may lose their bytes.
    pub fn follow_key(&self, forms: &mut Vec<KeyForm>) -> Option<KeyLoss> {
        self.key_column.follow_forms(forms)
    }

    /// The record of an inserted or copied row. Other changes give none.
    pub fn encode(&mut self, change: RowChange<'_>) -> Result<Option<OutboxRecord>, EncodeError> {
        let (mut copied, mut texts) = (Vec::new(), Vec::new());
        let (table, scratch, outbox) = (&self.table, &mut self.scratch, &self.settings.outbox);
        let row = match change {
            RowChange::Insert { new } => new,
            RowChange::Read { line } => {
                convert_line(table, line, &mut scratch.element, &mut copied)?;
                &copied
            }
            _ => return Ok(None),
        };
        let row = self.masker.mask_row(read_row(table, row)?, &mut texts);
        let mut writer = FieldWriter {
            table,
            row: &row,
            scratch,
        };
        let expanded = match (outbox.payload, row[self.payload.encoder.column]) {
            (OutboxPayload::Expanded, Value::Text(text)) => JsonNode::parse(text)
                .filter(|node| matches!(node.kind, JsonKind::Object(_)))
                .and_then(|node| expand_json(&node, &outbox.payload_column, &self.settings)),
            _ => None,
        };
        let route = writer.format_header(&self.route)?;
        let key = row[self.key.encoder.column];
        // Only JSON has bytes for NULL, and those need a schema that allows it.
        let has_key = key != Value::Null
            || (writer.encode_part(&self.key, outbox.has_raw_key)?.bytes).is_some();
        let mut record = OutboxRecord {
            route,
            key: RecordPart::default(),
            key_value: has_key.then(|| OutboxKey::of_column(&self.key_column, key)),
            value: match expanded {
                Some(value) => value,
                None => writer.encode_part(&self.payload, outbox.payload == OutboxPayload::Raw)?,
            },
            headers: Vec::with_capacity(self.headers.len()),
        };
        for (name, field) in &self.headers {
            record
                .headers
                .push((name.clone(), writer.format_header(field)?));
        }
        Ok(Some(record))
    }
}

/// Writes single columns of one row.
struct FieldWriter<'a> {
    table: &'a Table,
    row: &'a [Value<'a>],
    scratch: &'a mut ScratchBuffers,
}

impl FieldWriter<'_> {
    fn write_value(
        &mut self,
        field: &FieldEncoder,
        writer: &mut ValueWriter<'_>,
    ) -> Result<(), Stop> {
        let (value, column) = (self.row[field.column], &self.table.columns[field.column]);
        write_value(
            &field.field_type,
            RowPart::Value,
            value,
            writer,
            self.scratch,
        )
        .map_err(|problem| refusal::refuse_value(self.table, column, problem))
    }

    /// The value as Kafka Connect writes it in a header: like JSON, but a string without quotes.
    fn format_header(&mut self, field: &OutboxField) -> Result<Option<Vec<u8>>, Stop> {
        let (field, mut out) = (&field.encoder, Vec::new());
        match (&field.field_type, self.row[field.column]) {
            (_, Value::Null) => return Ok(None),
            (FieldType::Text, Value::Text(text)) => return Ok(Some(text.into())),
            _ => {}
        }
        let syntax = ValueSyntax::Header;
        self.write_value(
            field,
            &mut ValueWriter {
                syntax,
                out: &mut out,
            },
        )?;
        Ok(Some(remove_quotes(out)))
    }

    fn encode_part(
        &mut self,
        field: &OutboxField,
        is_raw: bool,
    ) -> Result<RecordPart, EncodeError> {
        let (encoder, is_avro) = (&field.encoder, field.frame.avro_schema().is_some());
        let is_bytea = encoder.field_type == FieldType::Bytea(BinaryMode::Bytes);
        match self.row[encoder.column] {
            Value::Bytes(bytes) if is_raw && is_bytea => Ok(RecordPart::of_raw(Some(bytes.into()))),
            _ if is_raw => Ok(RecordPart::of_raw(self.format_header(field)?)),
            Value::Null if is_avro => Ok(RecordPart::default()),
            Value::Null if encoder.presence == ValuePresence::Required => {
                let column = self.table.columns[encoder.column].name.clone();
                Err(EncodeError::NullInRequired { column })
            }
            Value::Null => RecordPart::encode(&field.frame, |writer| {
                writer.write_null(encoder.presence);
                Ok(())
            }),
            _ => {
                let mut part = RecordPart::encode(&field.frame, |writer| {
                    self.write_value(encoder, writer.mark_present(encoder.presence))
                })?;
                part.lacks_length = is_avro && field.is_bytes;
                if let Some(bytes) = &mut part.bytes
                    && part.lacks_length
                {
                    remove_length(bytes);
                }
                Ok(part)
            }
        }
    }
}

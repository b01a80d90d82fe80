//! The key of an outbox record, which is the value of one column instead of a struct.

use std::sync::Arc;

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, Table, Value};

use super::{FormEncoder, KeyForm, KeyLayout, KeyLoss, TableKey, name_json_type};
use crate::compatibility::FieldChanges;
use crate::convert::{ScratchBuffers, write_value};
use crate::field_type::FieldType;
use crate::parse::ValueProblem;
use crate::parse::json::{JsonKind, JsonNode};
use crate::refusal;
use crate::row::RowEncoder;
use crate::schema::{ConnectType, FrameKind, RecordFrame, remove_length};
use crate::settings::{BinaryMode, EventSettings, MaskKind};
use crate::writer::{RowPart, ValuePresence, ValueSyntax, ValueWriter, remove_quotes};

/// The key's column in one definition of an outbox table.
#[derive(Debug)]
pub(crate) struct ScalarKey {
    pub(crate) table: Table,
    index: usize,
    key: TableKey,
    pub(crate) is_hashed: bool,
}

/// The value of one record's key.
#[derive(Debug)]
pub(crate) struct OutboxKey {
    /// A logical message has no column.
    pub(crate) column: Option<Arc<ScalarKey>>,
    value: OwnedValue,
}

#[derive(Debug)]
enum OwnedValue {
    Text(String),
    Bytes(Vec<u8>),
    Plain(Value<'static>),
}

/// Writes the keys of one column that one form holds.
#[derive(Debug)]
pub(crate) struct ScalarEncoder {
    encoder: FormEncoder,
    is_raw: bool,
    /// Whether the schema is required bytes.
    is_bytes: bool,
    pub(crate) hash_digits: Option<usize>,
}

impl KeyForm {
    /// The form of an outbox record's key that `JsonConverter` wrote.
    pub fn of_json_scalar(key: &[u8]) -> Option<Self> {
        Self::read_schema(key).or_else(|| {
            let base = name_json_type(&JsonNode::parse(str::from_utf8(key).ok()?)?);
            Some(Self::of_bare(serde_json::json!({"type": base}).to_string()))
        })
    }
}

impl OutboxKey {
    pub(crate) fn of_column(column: &Arc<ScalarKey>, value: Value<'_>) -> Self {
        let value = match value {
            Value::Text(text) => OwnedValue::Text(text.to_owned()),
            Value::Bytes(bytes) => OwnedValue::Bytes(bytes.to_vec()),
            Value::Bool(value) => OwnedValue::Plain(Value::Bool(value)),
            Value::Int(value) => OwnedValue::Plain(Value::Int(value)),
            Value::Float4(value) => OwnedValue::Plain(Value::Float4(value)),
            Value::Float8(value) => OwnedValue::Plain(Value::Float8(value)),
            Value::Null => OwnedValue::Plain(Value::Null),
            _ => OwnedValue::Plain(Value::NotSent),
        };
        let column = Some(Arc::clone(column));
        Self { column, value }
    }

    /// The key of a message, if it is a string or an integer. Any other has a schema of its own.
    pub(crate) fn of_member(member: &JsonNode<'_>) -> Option<Self> {
        let value = match member.kind {
            JsonKind::String(_) => OwnedValue::Text(member.as_text().to_owned()),
            JsonKind::Number => OwnedValue::Plain(Value::Int(member.text.parse().ok()?)),
            _ => return None,
        };
        Some(Self {
            column: None,
            value,
        })
    }

    pub(crate) fn read_value(&self) -> Value<'_> {
        match &self.value {
            OwnedValue::Text(text) => Value::Text(text),
            OwnedValue::Bytes(bytes) => Value::Bytes(bytes),
            OwnedValue::Plain(value) => *value,
        }
    }
}

impl ScalarKey {
    /// `index` is that of the column in the table.
    pub(crate) fn new(
        (table, facts): (&Table, &TableFacts),
        settings: &EventSettings,
        index: usize,
    ) -> Result<Self, Stop> {
        // Debezium's router takes the key from the event's value.
        let (part, column) = (
            (RowPart::Value, &FieldChanges::default()),
            &table.columns[index],
        );
        let (row, fields) = RowEncoder::new(table, facts, settings, part, &[index])?;
        let field = match fields {
            ConnectType::Struct(mut fields) => fields.pop(),
            _ => None,
        };
        let (_, schema) = field.ok_or_else(|| refusal::refuse_type(table, column))?;
        let layout = if settings.outbox.has_raw_key {
            (KeyLayout::Raw, FrameKind::Bare)
        } else {
            (KeyLayout::Scalar, settings.into())
        };
        let encoder = (row, RecordFrame::new(&schema, layout.1));
        let mask = (settings.masks).find_mask(&table.schema, &table.name, &column.name);
        Ok(Self {
            table: table.clone(),
            index,
            key: TableKey::with_layout((table, facts), settings, encoder, (schema, None), layout),
            is_hashed: mask == Some(MaskKind::Hash),
        })
    }

    /// Updates the forms that the column has had, and returns why keys may lose their bytes.
    pub(crate) fn follow_forms(&self, forms: &mut Vec<KeyForm>) -> Option<KeyLoss> {
        let comparison = self.key.compare_forms(forms);
        if comparison.loss.is_some() {
            forms.clear();
        }
        // The newest form is the column's own, so that the next type is compared with this one.
        let own = self.key.create_form(forms, &FieldChanges::default());
        if !forms.iter().any(|form| form.writes_like(&own)) {
            forms.push(own);
        }
        comparison.loss
    }

    /// The form for the keys that the `earlier` ones cannot hold.
    pub(crate) fn create_form(&self, earlier: &[KeyForm]) -> KeyForm {
        let mut form = self.key.create_form(&[], &FieldChanges::default());
        let avro = earlier.iter().filter(|one| one.id.is_some());
        let mut fields = avro.flat_map(KeyForm::parse_fields);
        // The registry would refuse a required schema after an optional one.
        if form.id.is_some() && fields.any(|one| one.presence != ValuePresence::Required) {
            let schema = self.key.schema.clone().into_optional();
            let frame = RecordFrame::new(&schema, FrameKind::Avro);
            frame.schema_text().clone_into(&mut form.schema);
        }
        form
    }

    /// Returns `None` if the form holds no key of this column. It notes the column in the form.
    pub(crate) fn build_encoder(&self, form: &mut KeyForm) -> Option<ScalarEncoder> {
        let encoder = self.key.build_encoder(form, &mut None)?;
        let field = form.parse_fields().pop()?;
        Some(ScalarEncoder {
            encoder,
            is_raw: form.layout == KeyLayout::Raw,
            is_bytes: field.field_type.base == "bytes" && field.presence == ValuePresence::Required,
            hash_digits: form.columns.first()?.hash_digits,
        })
    }

    /// The bytes of a key in the first form that holds it.
    pub(crate) fn write_key(
        &self,
        forms: &[ScalarEncoder],
        value: Value<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Option<Vec<u8>> {
        let is_bytea = self.key.fields.first()?.field_type == FieldType::Bytea(BinaryMode::Bytes);
        forms.iter().find_map(|form| match value {
            Value::Bytes(bytes) if form.is_raw && is_bytea => Some(bytes.to_vec()),
            _ => form.write_key(value, scratch),
        })
    }

    /// The error for a value that the column's own form cannot hold.
    pub(crate) fn refuse_value(&self, value: Value<'_>) -> Stop {
        let mut writer = ValueWriter {
            syntax: ValueSyntax::Json,
            out: &mut Vec::new(),
        };
        let problem = self.key.fields.first().and_then(|own| {
            let scratch = &mut ScratchBuffers::default();
            write_value(&own.field_type, RowPart::Value, value, &mut writer, scratch).err()
        });
        let problem = problem.unwrap_or(ValueProblem::OutOfRange);
        refusal::refuse_value(&self.table, &self.table.columns[self.index], problem)
    }
}

impl ScalarEncoder {
    pub(crate) fn write_key(
        &self,
        value: Value<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Option<Vec<u8>> {
        let (field, frame) = (self.encoder.fields.first()?, &self.encoder.frame);
        let value = match (value, self.hash_digits) {
            (Value::Text(hash), Some(digits)) => Value::Text(hash.get(..digits)?),
            _ => value,
        };
        let mut write = |writer: &mut ValueWriter<'_>| match (value, field.presence) {
            (Value::Null, ValuePresence::Required) => None,
            (Value::Null, presence) => {
                writer.write_null(presence);
                Some(())
            }
            (_, presence) => {
                (field.conversion).write_value(value, writer.mark_present(presence), scratch)
            }
        };
        let mut out = Vec::new();
        if self.is_raw {
            write(&mut ValueWriter {
                syntax: ValueSyntax::Header,
                out: &mut out,
            })?;
            return Some(remove_quotes(out));
        }
        let written = frame.write_record(&mut out, |writer| write(writer).ok_or(()));
        written.ok()?;
        if self.is_bytes && frame.avro_schema().is_some() {
            remove_length(&mut out);
        }
        Some(out)
    }
}

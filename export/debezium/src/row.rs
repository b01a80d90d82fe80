//! Writes chosen columns of a row as a struct: the key, or the `before` or `after` of an event.

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Identity, Stop, Table, Value};

use crate::change::EncodeError;
use crate::compatibility::FieldChanges;
use crate::convert::{ScratchBuffers, write_text, write_value};
use crate::default::{choose_zero, find_default};
use crate::field_type::{FieldType, map_as_text, map_column};
use crate::mask::find_length;
use crate::names::field_name;
use crate::parse::ValueProblem;
use crate::placeholder::write_placeholder;
use crate::refusal;
use crate::schema::members::EarlierField;
use crate::schema::{ConnectSchema, ConnectType};
use crate::settings::{EventFormat, EventSettings, MaskKind, UnknownTypeMode};
use crate::writer::{RowPart, ValuePresence, ValueSyntax, ValueWriter};

/// The encoder of one struct.
#[derive(Debug)]
pub(crate) struct RowEncoder {
    part: RowPart,
    fields: Box<[FieldEncoder]>,
    placeholder: Box<str>,
}

/// The encoder of one column.
#[derive(Debug)]
pub(crate) struct FieldEncoder {
    /// The index of the column in the table.
    pub(crate) column: usize,
    name: Box<str>,
    pub(crate) field_type: FieldType,
    pub(crate) presence: ValuePresence,
    /// The encoded value of a NOT NULL column in an old key, which lacks the other columns.
    filler: Option<Box<[u8]>>,
}

impl RowEncoder {
    /// Returns the encoder of `columns`, which are indexes into the table's, and the struct's type.
    pub(crate) fn new(
        table: &Table,
        facts: &TableFacts,
        settings: &EventSettings,
        (part, changes): (RowPart, &FieldChanges),
        columns: &[usize],
    ) -> Result<(Self, ConnectType), Stop> {
        let (mut fields, mut schemas) = (Vec::new(), Vec::<(String, ConnectSchema)>::new());
        for &index in columns {
            let column = &table.columns[index];
            let Some((mut field, mut schema)) = FieldEncoder::new(table, index, facts, settings)
            else {
                if part == RowPart::Value && settings.unknown_types == UnknownTypeMode::Omit {
                    continue;
                }
                return Err(refusal::refuse_type(table, column));
            };
            if schemas.iter().any(|(name, _)| **name == *field.name) {
                return Err(refusal::refuse_field_name(table, column, &field.name));
            }
            if part == RowPart::Key {
                field.field_type.forbid_rounding();
            }
            changes.change_field(&field.name, &mut schema);
            if field.presence != schema.presence() {
                (field.presence, field.filler) = (schema.presence(), None);
            }
            schemas.push((field.name.to_string(), schema));
            fields.push(field);
        }
        Ok((
            Self {
                part,
                fields: fields.into(),
                placeholder: settings.toast_placeholder.as_str().into(),
            },
            ConnectType::Struct(schemas),
        ))
    }

    /// The indexes of its columns in the table.
    pub(crate) fn list_columns(&self) -> impl Iterator<Item = usize> {
        self.fields.iter().map(|field| field.column)
    }

    /// The index of each column with its conversion.
    pub(crate) fn list_conversions(&self) -> impl Iterator<Item = (usize, &FieldType)> {
        self.fields
            .iter()
            .map(|field| (field.column, &field.field_type))
    }

    /// The index of the column that has this field.
    pub(crate) fn find_column(&self, field: &str) -> Option<usize> {
        let found = self.fields.iter().find(|one| *one.name == *field);
        found.map(|one| one.column)
    }

    /// Writes the struct. `row` has one value for each column of `table`.
    pub(crate) fn write_row(
        &self,
        table: &Table,
        row: &[Value<'_>],
        writer: &mut ValueWriter<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Result<(), EncodeError> {
        writer.begin_struct();
        self.write_fields(table, row, writer, scratch)?;
        writer.end_struct();
        Ok(())
    }

    /// Like [`Self::write_fields`], from encoded values. A missing one is filled as in an old key.
    pub(crate) fn write_earlier_fields(
        &self,
        earlier: &[EarlierField<'_>],
        writer: &mut ValueWriter<'_>,
    ) {
        for field in &self.fields {
            let found = earlier.iter().find(|one| *one.name == *field.name);
            writer.begin_field(&field.name);
            match found.and_then(|one| one.value).or(field.filler.as_deref()) {
                Some(value) => writer
                    .mark_present(field.presence)
                    .out
                    .extend_from_slice(value),
                None => writer.write_null(field.presence),
            }
        }
    }

    /// Writes the fields of a struct that the caller begins and ends.
    pub(crate) fn write_fields(
        &self,
        table: &Table,
        row: &[Value<'_>],
        writer: &mut ValueWriter<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Result<(), EncodeError> {
        for field in &self.fields {
            let column = &table.columns[field.column];
            let refuse = |problem| refusal::refuse_value(table, column, problem);
            writer.begin_field(&field.name);
            match (row[field.column], field.presence) {
                (Value::NotSent, presence) => match &field.filler {
                    Some(filler) => writer.mark_present(presence).out.extend_from_slice(filler),
                    None => writer.write_null(presence),
                },
                (Value::Null, ValuePresence::Required) if is_identity_key(table, field.column) => {
                    return Err(refuse(ValueProblem::Malformed).into());
                }
                (Value::Null, ValuePresence::Required) => {
                    return Err(EncodeError::NullInRequired {
                        column: column.name.clone(),
                    });
                }
                (Value::Null, presence) => writer.write_null(presence),
                (Value::Unchanged, presence) => {
                    scratch.placeholders += 1;
                    let writer = writer.mark_present(presence);
                    write_placeholder(&self.placeholder, &field.field_type, writer)
                        .map_err(refuse)?;
                }
                (value, presence) => {
                    write_value(
                        &field.field_type,
                        self.part,
                        value,
                        writer.mark_present(presence),
                        scratch,
                    )
                    .map_err(refuse)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether the column belongs to a replica identity's index, and so is NOT NULL.
fn is_identity_key(table: &Table, index: usize) -> bool {
    table.columns[index].key && table.identity != Identity::Full
}

pub(crate) fn is_text_column(table: &Table, column: &Column, settings: &EventSettings) -> bool {
    let mut patterns = settings.text_columns.iter();
    patterns.any(|pattern| pattern.matches_column(&table.schema, &table.name, &column.name))
}

impl FieldEncoder {
    /// Returns `None` if the settings give the column's type no field.
    pub(crate) fn new(
        table: &Table,
        index: usize,
        facts: &TableFacts,
        settings: &EventSettings,
    ) -> Option<(Self, ConnectSchema)> {
        let column = &table.columns[index];
        let mask = settings
            .masks
            .find_mask(&table.schema, &table.name, &column.name);
        let length = find_length(column, facts);
        let facts = facts.find_column(&column.name);
        let is_required =
            is_identity_key(table, index) || facts.is_some_and(|facts| facts.is_required);
        let facts = facts.filter(|facts| facts.column_type.name == column.type_name);
        let mapping = map_column(column, facts, settings);
        // A masked value is text, whatever the column's type.
        let holds_mask = match (&mapping, mask) {
            (_, None) | (Some((FieldType::Bytea(_), _)), Some(MaskKind::Truncated(_))) => true,
            (Some((FieldType::Text, schema)), _) => schema.name.is_none(),
            _ => false,
        };
        let is_text = is_text_column(table, column, settings) || !holds_mask;
        let (field_type, mut schema) = if is_text { map_as_text() } else { mapping? };
        schema = match mask {
            None => schema,
            Some(MaskKind::Truncated(limit)) if length.is_some_and(|own| own <= limit) => schema,
            Some(MaskKind::Truncated(limit)) => schema.with_parameter("truncateLength", limit),
            Some(_) => schema.with_parameter("masked", true),
        };
        let can_have_default =
            !is_text && mask.is_none() && !matches!(schema.base, ConnectType::Struct(_));
        let default = facts.filter(|_| can_have_default).and_then(find_default);
        let encode_default = |syntax| encode_constant(&field_type, default.as_deref()?, syntax);
        schema.is_optional |= !is_required;
        schema.default = encode_default(match settings.format {
            EventFormat::Avro => ValueSyntax::AvroDefault,
            EventFormat::Json => ValueSyntax::Json,
        });
        let filler = if is_required {
            let (zero_type, zero) = choose_zero(&field_type);
            let syntax = settings.format.into();
            Some(encode_default(syntax).or_else(|| encode_constant(zero_type, zero, syntax))?)
        } else {
            None
        };
        let field = Self {
            column: index,
            name: field_name(settings, &column.name).into(),
            field_type,
            presence: schema.presence(),
            filler: filler.map(Into::into),
        };
        Some((field, schema))
    }
}

fn encode_constant(field_type: &FieldType, text: &str, syntax: ValueSyntax) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut writer = ValueWriter {
        syntax,
        out: &mut out,
    };
    write_text(
        field_type,
        text.as_bytes(),
        &mut writer,
        &mut ScratchBuffers::default(),
    )
    .ok()?;
    Some(out)
}

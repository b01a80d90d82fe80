//! Encodes the delete of a row that only a topic still has.
//!
//! The old row comes from the key's last event, and is written in the table's present schema. A
//! field that has since been excluded, masked or retyped does not appear again.

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_schemas::avro::frame;

use super::events::{ChangeWriter, EventRow};
use super::{TableEncoder, read_row};
use crate::buffer::{EventBuffer, EventEntry};
use crate::change::{EncodeError, EventSource};
use crate::flatten::DELETED_FIELD;
use crate::names::{field_name, name_own_topic};
use crate::parse::copy::convert_line;
use crate::schema::RecordFrame;
use crate::schema::members::{EarlierField, StoredType, split_json};
use crate::settings::{EventSettings, FlatDeletes, RouteKeys};
use crate::writer::ValueWriter;

/// The parsed JSON schemas that an encoder keeps.
const JSON_SCHEMAS_MAX: usize = 64;

/// The table to which a key in a topic belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOwner {
    /// The encoder's table.
    Table,
    /// Another table of a shared topic.
    OtherTable,
    /// It has the table's form, but the route gives other tables' keys the same form.
    AnyTable,
    /// It has the table's form, but neither it nor a flattened value names the export. Another
    /// database's export can be routed to the same topic.
    AnyExport,
    /// It has another form, so the same row can have another key now.
    Unknown,
}

/// The result of [`RemovalEncoder::encode_removal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowRemoval {
    /// The events were appended.
    Written,
    /// The last event is a delete, or deletes give no events.
    Needless,
    /// The last event is another export's.
    Foreign,
    /// The last event does not identify the row in the present schema.
    Unreadable,
}

/// Compares a table's keys with those in its topic, and encodes deletes for the latter.
#[derive(Debug)]
pub struct RemovalEncoder {
    encoder: TableEncoder,
    present: Option<Arc<StoredType>>,
    avro_schemas: HashMap<i32, Option<Arc<StoredType>>>,
    json_schemas: HashMap<Vec<u8>, Option<Arc<StoredType>>>,
    /// The last bytes of the table's keys, if a route adds a field to them.
    key_suffix: Vec<u8>,
    /// The encoded `source.name` of this export's events.
    prefix: Vec<u8>,
    /// Their encoded `source.db`, if that has always been the same.
    database: Option<Vec<u8>>,
    /// The owner of a key that has the table's form and suffix.
    owner: KeyOwner,
    /// The types of the keys in JSON without schemas.
    bare_keys: Vec<Arc<StoredType>>,
    /// The fields of the values that hold the key's columns.
    key_fields: Vec<String>,
    masked_fields: Vec<String>,
}

impl RemovalEncoder {
    /// `encoder` must have its schema ids and the forms of its keys. `has_moved` says that earlier
    /// events may have come from a database with another name.
    pub fn new(encoder: TableEncoder, settings: &EventSettings, has_moved: bool) -> Self {
        let table = &encoder.table;
        let is_routed = settings.find_route(&table.schema, &table.name).is_some();
        let mut key_suffix = Vec::new();
        if is_routed && settings.route_keys == RouteKeys::Extended {
            let mut writer = ValueWriter {
                syntax: settings.format.into(),
                out: &mut key_suffix,
            };
            writer.write_string(name_own_topic(settings, &table.schema, &table.name).as_bytes());
            writer.end_struct();
            if !settings.is_bare_json() {
                writer.end_struct();
            }
        }
        let encode = |text: &str| {
            let (syntax, mut out) = (settings.format.into(), Vec::new());
            ValueWriter {
                syntax,
                out: &mut out,
            }
            .write_string(text.as_bytes());
            out
        };
        let names_table = match settings.route_keys {
            RouteKeys::Extended => true,
            RouteKeys::Renamed => false,
            RouteKeys::Unchanged => !settings.is_bare_json(),
        };
        let mut key_fields = Vec::new();
        let mut masked_fields = Vec::new();
        for index in encoder.row.list_columns() {
            let column = &table.columns[index].name;
            let mask = settings.masks.find_mask(&table.schema, &table.name, column);
            if encoder.key_columns.contains(&index) {
                key_fields.push(field_name(settings, column));
            } else if mask.is_some() {
                masked_fields.push(field_name(settings, column));
            }
        }
        let parse_frame = |frame: &RecordFrame| StoredType::parse(frame.schema_text().as_bytes());
        let bare_forms = encoder.key_forms.iter().filter(|_| settings.is_bare_json());
        Self {
            present: parse_frame(&encoder.value_frame),
            avro_schemas: HashMap::new(),
            json_schemas: HashMap::new(),
            key_suffix,
            prefix: encode(&settings.topic_prefix),
            database: (!has_moved).then(|| encode(&encoder.source.database)),
            owner: if settings.has_shared_topic(&table.schema, &table.name) && !names_table {
                KeyOwner::AnyTable
            } else if is_routed
                && settings.is_flattened
                && settings.route_keys != RouteKeys::Extended
            {
                KeyOwner::AnyExport
            } else {
                KeyOwner::Table
            },
            bare_keys: bare_forms
                .filter_map(|form| parse_frame(&form.frame))
                .collect(),
            key_fields,
            masked_fields,
            encoder,
        }
    }

    /// Replaces the buffer's content with the key of a row in COPY's text format.
    pub fn encode_key<'b>(
        &self,
        line: &[u8],
        out: &'b mut EventBuffer,
    ) -> Result<&'b [u8], EncodeError> {
        let encoder = &self.encoder;
        out.clear();
        let mut row = std::mem::take(&mut out.copied_row);
        convert_line(&encoder.table, line, &mut out.scratch.element, &mut row)?;
        let mut texts = Vec::new();
        let values = encoder
            .masker
            .mask_row(read_row(&encoder.table, &row)?, &mut texts);
        let mut writer = ChangeWriter {
            encoder,
            source: &EventSource::default(),
            order: None,
            out,
        };
        let key = writer.write_key(&values)?;
        out.copied_row = row;
        Ok(&out.bytes[key.unwrap_or_default()])
    }

    /// Judges a key in the table's topic.
    pub fn find_owner(&self, key: &[u8]) -> KeyOwner {
        let has_frame = |own: &RecordFrame| match own {
            RecordFrame::Avro { id, .. } => read_schema_id(key) == Some(id.cast_signed()),
            RecordFrame::Json { head } => key.starts_with(head.as_bytes()),
            RecordFrame::Bare { .. } => self.bare_keys.iter().any(|one| one.describes_json(key)),
        };
        if !key.ends_with(&self.key_suffix) {
            KeyOwner::OtherTable
        } else if self
            .encoder
            .key_forms
            .iter()
            .any(|one| has_frame(&one.frame))
        {
            self.owner
        } else {
            KeyOwner::Unknown
        }
    }

    /// The id of the Avro schema that [`Self::add_schema`] must supply before this value is read.
    pub fn find_missing_schema(&self, value: &[u8]) -> Option<i32> {
        self.encoder.value_schema()?;
        read_schema_id(value).filter(|id| !self.avro_schemas.contains_key(id))
    }

    /// Supplies a schema, or the fact that the registry lacks it.
    pub fn add_schema(&mut self, id: i32, text: Option<&str>) {
        let parsed = text.and_then(|text| StoredType::parse(text.as_bytes()));
        self.avro_schemas.insert(id, parsed);
    }

    /// Appends the events of a DELETE of the row whose last event has this key and value.
    pub fn encode_removal(
        &mut self,
        key: &[u8],
        value: &[u8],
        source: &EventSource,
        out: &mut EventBuffer,
    ) -> RowRemoval {
        self.write_removal(key, value, source, out)
            .unwrap_or(RowRemoval::Unreadable)
    }

    fn write_removal(
        &mut self,
        key: &[u8],
        value: &[u8],
        source: &EventSource,
        out: &mut EventBuffer,
    ) -> Option<RowRemoval> {
        let deletes = self.encoder.flatten.as_ref().map(|one| one.deletes);
        let record = self.open_frame(value)?;
        let Some(payload) = record
            .payload
            .filter(|_| deletes != Some(FlatDeletes::Drop))
        else {
            return Some(RowRemoval::Needless);
        };
        let mut earlier = record.schema.as_deref();
        let mut present = self.present.as_deref()?;
        let mut fields = self.split_struct(earlier, payload)?;
        if deletes.is_none() {
            let Some(after) = fields.iter().find(|one| one.name == "after")?.value else {
                return Some(RowRemoval::Needless);
            };
            let block = fields.iter().find(|one| one.name == "source")?.value?;
            let block =
                self.split_struct(earlier.and_then(|one| one.find_field("source")), block)?;
            // Another database's export can have the same prefix, or be routed to the same topic.
            let has = |name: &str, own: &[u8]| {
                (block.iter()).any(|one| one.name == name && one.value == Some(own))
            };
            if !has("name", &self.prefix) || !self.database.iter().all(|own| has("db", own)) {
                return Some(RowRemoval::Foreign);
            }
            earlier = earlier.and_then(|envelope| envelope.find_field("after"));
            present = present.find_field("after")?;
            fields = self.split_struct(earlier, after)?;
        } else if deletes == Some(FlatDeletes::Rewrite) && fields.iter().any(is_deleted_flag) {
            return Some(RowRemoval::Needless);
        }
        fields.retain(|field| match earlier {
            Some(row) => row.find_field(&field.name) == present.find_field(&field.name),
            None => self.masked_fields.iter().all(|name| *name != field.name),
        });
        // A reader that takes the key from the old row would delete another row.
        let lacks_field = |name: &String| fields.iter().all(|one| one.name != *name);
        if deletes != Some(FlatDeletes::Tombstone) && self.key_fields.iter().any(lacks_field) {
            return None;
        }
        let entry = EventEntry {
            key: Some(out.push_bytes(key)),
            ..EventEntry::default()
        };
        let mut writer = ChangeWriter {
            encoder: &self.encoder,
            source,
            order: None,
            out,
        };
        writer
            .write_delete(EventRow::Earlier(&fields), entry)
            .ok()?;
        Some(RowRemoval::Written)
    }

    fn open_frame<'v>(&mut self, value: &'v [u8]) -> Option<EarlierRecord<'v>> {
        match &self.encoder.value_frame {
            RecordFrame::Avro { .. } => Some(EarlierRecord {
                schema: Some(self.avro_schemas.get(&read_schema_id(value)?)?.clone()?),
                payload: Some(frame::split(value).ok()?.1),
            }),
            RecordFrame::Bare { .. } => Some(EarlierRecord {
                schema: None,
                payload: (value != b"null").then_some(value),
            }),
            RecordFrame::Json { .. } => {
                let members = split_json(value)?;
                let find_member = |name: &str| members.iter().find(|one| one.name == name);
                let text = find_member("schema")?.value?;
                if !self.json_schemas.contains_key(text) {
                    if self.json_schemas.len() >= JSON_SCHEMAS_MAX {
                        self.json_schemas.clear();
                    }
                    self.json_schemas
                        .insert(text.to_vec(), StoredType::parse(text));
                }
                Some(EarlierRecord {
                    schema: Some(self.json_schemas.get(text)?.clone()?),
                    payload: find_member("payload")?.value,
                })
            }
        }
    }

    fn split_struct<'v>(
        &self,
        schema: Option<&'v StoredType>,
        bytes: &'v [u8],
    ) -> Option<Vec<EarlierField<'v>>> {
        if self.encoder.value_schema().is_some() {
            schema?.split_avro(bytes)
        } else {
            split_json(bytes)
        }
    }
}

/// A value from a topic, without its frame.
struct EarlierRecord<'v> {
    schema: Option<Arc<StoredType>>,
    /// Debezium's flattened delete in JSON has none.
    payload: Option<&'v [u8]>,
}

fn read_schema_id(record: &[u8]) -> Option<i32> {
    Some(frame::split(record).ok()?.0)
}

fn is_deleted_flag(field: &EarlierField<'_>) -> bool {
    field.name == DELETED_FIELD && matches!(field.value, Some(b"\"true\"" | b"\x08true"))
}

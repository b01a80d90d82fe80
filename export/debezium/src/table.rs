//! The encoder of one table: its names and schemas, and the events that each change gives.

use std::ops::Range;

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{OldKind, Stop, Table, Value, row};

use crate::buffer::{EventBuffer, EventEntry};
use crate::change::{EncodeError, EventSource, OldRow, RowChange};
use crate::compatibility::FieldChanges;
use crate::envelope::{SourceEncoder, envelope_schema, write_fine_times};
use crate::key::choose_key;
use crate::key::form::{FormEncoder, KeyComparison, KeyForm, KeyLoss, RouteField, TableKey};
use crate::mask::RowMasker;
use crate::names::{TOPIC_NAME_MAX_BYTES, name_own_topic, schema_namespace, topic_name};
use crate::parse::ValueProblem;
use crate::parse::copy::convert_line;
use crate::refusal;
use crate::row::RowEncoder;
use crate::schema::{ConnectSchema, ConnectType, RecordFrame};
use crate::settings::EventSettings;
use crate::transaction::{EventOrder, TransactionEncoder};
use crate::writer::ValuePresence::Optional;
use crate::writer::{RowPart, ValueSyntax, ValueWriter};

const NEW_KEY_HEADER: &str = "__debezium.newkey";
const OLD_KEY_HEADER: &str = "__debezium.oldkey";

/// Encodes the changes of one definition of a table.
#[derive(Debug)]
pub struct TableEncoder {
    table: Table,
    topic: String,
    namespace: String,
    /// `schema.table`, as the END event lists it.
    collection: String,
    key: Option<TableKey>,
    /// The forms of the topic's keys, oldest first. Without any, the key is written as Debezium's.
    key_forms: Vec<FormEncoder>,
    key_columns: Vec<usize>,
    masker: RowMasker,
    row: RowEncoder,
    value_frame: RecordFrame,
    source: SourceEncoder,
    has_truncates: bool,
    has_tombstones: bool,
    is_flattened: bool,
}

impl TableEncoder {
    /// Derives the table's topic, key and schemas.
    ///
    /// Fails if its key is not known, or if a column has no field in the format.
    pub fn new(table: &Table, facts: &TableFacts, settings: &EventSettings) -> Result<Self, Stop> {
        Self::with_changes(table, facts, settings, &FieldChanges::default())
    }

    /// Like [`Self::new`], with changes to the fields of the values.
    #[doc(hidden)]
    pub fn with_changes(
        table: &Table,
        facts: &TableFacts,
        settings: &EventSettings,
        changes: &FieldChanges,
    ) -> Result<Self, Stop> {
        let topic = topic_name(settings, &table.schema, &table.name);
        if topic.len() > TOPIC_NAME_MAX_BYTES {
            return Err(refusal::refuse_topic_name(table, TOPIC_NAME_MAX_BYTES));
        }
        let mut ancestors = facts.ancestors.iter();
        if let Some(parent) = ancestors.find(|one| settings.outbox.includes_table(&one.0, &one.1)) {
            return Err(refusal::refuse_partition(
                table,
                parent,
                "export.outbox_tables",
            ));
        }
        let namespace = schema_namespace(settings, &topic);
        let name_struct = |fields: ConnectType, name| ConnectSchema {
            name: Some(format!("{namespace}.{name}")),
            ..fields.required()
        };
        let build_frame = |schema: &ConnectSchema| {
            let frame = RecordFrame::new(schema, settings.into());
            match frame.avro_schema().map(apache_avro::Schema::parse_str) {
                Some(Err(error)) => Err(refusal::refuse_avro_schema(table, &error)),
                _ => Ok(frame),
            }
        };
        let key_columns = choose_key(table, facts, settings)?;
        let key = if key_columns.is_empty() {
            None
        } else {
            let part = (RowPart::Key, &FieldChanges::default());
            let (key, mut fields) = RowEncoder::new(table, facts, settings, part, &key_columns)?;
            let route_field = add_route_field(table, settings, &mut fields)?;
            let schema = name_struct(fields, "Key");
            let frame = build_frame(&schema)?;
            Some(TableKey::new(
                (table, facts),
                settings,
                (key, frame),
                (schema, route_field),
            ))
        };
        let columns = choose_value_columns(table, settings);
        let part = (RowPart::Value, changes);
        let (row, fields) = RowEncoder::new(table, facts, settings, part, &columns)?;
        let mut value_schema = name_struct(fields, "Value");
        if !settings.is_flattened {
            value_schema = envelope_schema(&namespace, value_schema);
        }
        Ok(Self {
            table: table.clone(),
            collection: format!("{}.{}", table.schema, table.name),
            value_frame: build_frame(&value_schema)?,
            source: SourceEncoder {
                topic_prefix: settings.topic_prefix.as_str().into(),
                database: facts.database.as_str().into(),
            },
            masker: RowMasker::new((table, facts), settings, &key_columns)?,
            has_truncates: settings.has_truncates,
            has_tombstones: settings.has_tombstones,
            is_flattened: settings.is_flattened,
            topic,
            namespace,
            key,
            key_forms: Vec::new(),
            key_columns,
            row,
        })
    }

    /// The table's topic. Different tables can have the same one.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The namespace of the table's schemas. In Avro, different topics can have the same one.
    pub fn avro_name(&self) -> &str {
        &self.namespace
    }

    /// The names of the key's columns.
    pub fn key_columns(&self) -> impl Iterator<Item = &str> {
        let columns = self.key_columns.iter();
        columns.map(|index| self.table.columns[*index].name.as_str())
    }

    /// The Avro schema of the keys, or `None` for JSON or a table without a key.
    pub fn key_schema(&self) -> Option<&str> {
        self.key.as_ref().and_then(|key| key.frame.avro_schema())
    }

    /// The Avro schema of the values, or `None` for JSON.
    pub fn value_schema(&self) -> Option<&str> {
        self.value_frame.avro_schema()
    }

    /// Sets the registry's ids of the two schemas. Call it before the first Avro event.
    pub fn set_schema_ids(&mut self, key: u32, value: u32) {
        if let Some(own) = &mut self.key {
            own.frame.set_schema_id(key);
        }
        self.value_frame.set_schema_id(value);
    }

    /// The name of the column that has this field in the values.
    #[doc(hidden)]
    pub fn find_column(&self, field: &str) -> Option<&str> {
        Some(&self.table.columns[self.row.find_column(field)?].name)
    }

    /// Compares the forms of the topic's keys with the table's key, and removes those that cannot
    /// hold its existing keys.
    #[doc(hidden)]
    pub fn compare_key_forms(&self, forms: &mut Vec<KeyForm>) -> KeyComparison {
        match &self.key {
            Some(key) => key.compare_forms(forms),
            None => KeyComparison {
                needs_form: false,
                loss: forms.drain(..).next().map(|_| KeyLoss::Columns),
            },
        }
    }

    /// The form of the keys that the `earlier` ones cannot hold. The caller sets its Avro id.
    #[doc(hidden)]
    pub fn create_key_form(&self, earlier: &[KeyForm], changes: &FieldChanges) -> Option<KeyForm> {
        Some(self.key.as_ref()?.create_form(earlier, changes))
    }

    /// Writes each key in the first of these forms that holds it. They must have been compared,
    /// and completed with a new form if they needed one.
    #[doc(hidden)]
    pub fn set_key_forms(&mut self, forms: &[KeyForm]) {
        let Some(key) = &self.key else { return };
        let build = |form: &KeyForm| key.build_encoder(&mut form.clone(), &mut None);
        self.key_forms = forms.iter().filter_map(build).collect();
    }

    /// The Avro schema of the keys that have this id.
    #[doc(hidden)]
    pub fn find_key_schema(&self, id: u32) -> Option<&str> {
        let frames = self.key_forms.iter().map(|form| &form.frame);
        let mut frames = frames.chain(self.key.as_ref().map(|key| &key.frame));
        let found =
            frames.find(|one| matches!(one, RecordFrame::Avro { id: own, .. } if *own == id));
        found.and_then(RecordFrame::avro_schema)
    }

    /// Appends the events of one change, of which there are up to three.
    ///
    /// With `transaction`, they are counted there and get a `transaction` block, unless the change
    /// is a copied row. After an error, nothing is appended or counted.
    pub fn encode(
        &mut self,
        change: RowChange<'_>,
        source: &EventSource,
        transaction: Option<&mut TransactionEncoder>,
        out: &mut EventBuffer,
    ) -> Result<(), EncodeError> {
        let transaction = transaction.filter(|_| !matches!(change, RowChange::Read { .. }));
        let order = transaction
            .as_ref()
            .map(|counts| counts.read_order(&self.collection));
        let (bytes, entries) = (out.bytes.len(), out.entries.len());
        let mut writer = ChangeWriter {
            encoder: self,
            source,
            order,
            out,
        };
        if let Err(error) = writer.write_change(change) {
            out.bytes.truncate(bytes);
            out.entries.truncate(entries);
            return Err(error);
        }
        if let Some((transaction, order)) = transaction.zip(writer.order) {
            transaction.store_order(&self.collection, order);
        }
        Ok(())
    }

    /// Fails if `is_missing` holds for a column of the key.
    fn require_key(&self, is_missing: impl Fn(usize) -> bool) -> Result<(), Stop> {
        let Some(key) = &self.key else {
            return Ok(());
        };
        match key.row.list_columns().find(|index| is_missing(*index)) {
            Some(index) => Err(refusal::refuse_key_outside_identity(
                &self.table,
                &self.table.columns[index],
            )),
            None => Ok(()),
        }
    }
}

pub(crate) fn read_row<'a>(table: &Table, bytes: &'a [u8]) -> Result<Vec<Value<'a>>, Stop> {
    let mut values = Vec::with_capacity(table.columns.len());
    for value in row::Reader::new(table, bytes) {
        values.push(value.map_err(|error| refusal::refuse_row(table, &error))?);
    }
    Ok(values)
}

/// Adds the field that keeps the keys of a shared topic's tables apart.
fn add_route_field(
    table: &Table,
    settings: &EventSettings,
    key: &mut ConnectType,
) -> Result<Option<RouteField>, Stop> {
    let (Some(_), ConnectType::Struct(fields)) =
        (settings.find_route(&table.schema, &table.name), key)
    else {
        return Ok(None);
    };
    let name = settings.route_key_field.clone();
    if fields.iter().any(|(own, _)| *own == name) {
        return Err(refusal::refuse_route_field(table, &name));
    }
    fields.push((name.clone(), ConnectType::String.required()));
    let value = name_own_topic(settings, &table.schema, &table.name);
    Ok(Some(RouteField { name, value }))
}

fn choose_value_columns(table: &Table, settings: &EventSettings) -> Vec<usize> {
    let is_chosen = |index: &usize| {
        settings.includes_column(&table.schema, &table.name, &table.columns[*index].name)
    };
    (0..table.columns.len()).filter(is_chosen).collect()
}

/// Appends the events of one change.
struct ChangeWriter<'a> {
    encoder: &'a TableEncoder,
    source: &'a EventSource,
    /// The place of the last event, if events are counted.
    order: Option<EventOrder>,
    out: &'a mut EventBuffer,
}

type RowValues<'r> = &'r [Value<'r>];

impl ChangeWriter<'_> {
    fn write_change(&mut self, change: RowChange<'_>) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        let read = |bytes| read_row(&encoder.table, bytes);
        match change {
            RowChange::Read { line } => {
                let mut row = std::mem::take(&mut self.out.copied_row);
                convert_line(
                    &encoder.table,
                    line,
                    &mut self.out.scratch.element,
                    &mut row,
                )?;
                self.write_new_row("r", read_row(&encoder.table, &row)?)?;
                self.out.copied_row = row;
                Ok(())
            }
            RowChange::Insert { new } => self.write_new_row("c", read(new)?),
            RowChange::Update { old, new } => self.write_update(old, read(new)?),
            RowChange::Delete { old } => {
                let mut texts = Vec::new();
                let old = encoder.masker.mask_row(read(&old.row)?, &mut texts);
                let key = self.write_key(&old)?;
                self.write_delete(
                    &old,
                    EventEntry {
                        key,
                        ..EventEntry::default()
                    },
                )
            }
            RowChange::Truncate if !encoder.has_truncates => Ok(()),
            RowChange::Truncate if encoder.is_flattened => {
                Err(refusal::refuse_flat_truncate(&encoder.table).into())
            }
            RowChange::Truncate => self.write_event("t", None, None, EventEntry::default()),
        }
    }

    fn write_new_row(&mut self, op: &str, new: Vec<Value<'_>>) -> Result<(), EncodeError> {
        let mut texts = Vec::new();
        let new = &self.encoder.masker.mask_row(new, &mut texts);
        let key = self.write_key(new)?;
        self.write_event(
            op,
            None,
            Some(new),
            EventEntry {
                key,
                ..EventEntry::default()
            },
        )
    }

    fn write_update<'r>(
        &mut self,
        old: Option<OldRow<'r>>,
        mut new: Vec<Value<'r>>,
    ) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        if old.is_none_or(|old| old.kind == OldKind::Key) {
            // Only a change of the replica identity is visible, so the key must lie within it.
            encoder.require_key(|index| !encoder.table.columns[index].key)?;
        }
        let Some(old) = old else {
            return self.write_new_row("u", new);
        };
        let old = read_row(&encoder.table, &old.row)?;
        for (new, old) in new.iter_mut().zip(&old) {
            if *new == Value::Unchanged && !matches!(old, Value::Null | Value::NotSent) {
                *new = *old;
            }
        }
        let (mut old_texts, mut new_texts) = (Vec::new(), Vec::new());
        let old = encoder.masker.mask_row(old, &mut old_texts);
        let new = encoder.masker.mask_row(new, &mut new_texts);
        let (old_key, new_key) = (self.write_key(&old)?, self.write_key(&new)?);
        let [old_bytes, new_bytes] =
            [&old_key, &new_key].map(|key| key.clone().map(|key| &self.out.bytes[key]));
        if old_bytes == new_bytes {
            let entry = EventEntry {
                key: new_key,
                ..EventEntry::default()
            };
            return self.write_event("u", Some(&old), Some(&new), entry);
        }
        let header = self.write_header(NEW_KEY_HEADER, &new)?;
        self.write_delete(
            &old,
            EventEntry {
                key: old_key,
                value: None,
                header,
            },
        )?;
        let header = self.write_header(OLD_KEY_HEADER, &old)?;
        self.write_event(
            "c",
            None,
            Some(&new),
            EventEntry {
                key: new_key,
                value: None,
                header,
            },
        )
    }

    fn write_delete(&mut self, old: RowValues<'_>, entry: EventEntry) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        if encoder.is_flattened && entry.key.is_none() {
            return Err(refusal::refuse_flat_delete(&encoder.table).into());
        }
        self.write_event("d", Some(old), None, entry.clone())?;
        if encoder.has_tombstones && !encoder.is_flattened && entry.key.is_some() {
            self.out.entries.push(entry);
        }
        Ok(())
    }

    fn write_key(&mut self, row: RowValues<'_>) -> Result<Option<Range<usize>>, EncodeError> {
        let Some(key) = &self.encoder.key else {
            return Ok(None);
        };
        self.encoder
            .require_key(|index| matches!(row[index], Value::NotSent | Value::Unchanged))?;
        let (table, scratch) = (&self.encoder.table, &mut self.out.scratch);
        let (forms, bytes) = (&self.encoder.key_forms, &mut self.out.bytes);
        if let Some(written) = forms
            .iter()
            .find_map(|form| form.write_key(row, bytes, scratch))
        {
            return Ok(Some(written));
        }
        // If no form holds the key, this finds the column and the cause.
        let write = |writer: &mut ValueWriter<'_>| key.write_key((table, row), writer, scratch);
        let written = key.frame.write_record(bytes, write)?;
        if !forms.is_empty() {
            let column = &table.columns[self.encoder.key_columns[0]];
            return Err(refusal::refuse_value(table, column, ValueProblem::OutOfRange).into());
        }
        Ok(Some(written))
    }

    fn write_header(
        &mut self,
        name: &'static str,
        row: RowValues<'_>,
    ) -> Result<Option<(&'static str, Range<usize>)>, EncodeError> {
        let Some(key) = &self.encoder.key else {
            return Ok(None);
        };
        let start = self.out.bytes.len();
        let mut writer = ValueWriter {
            syntax: ValueSyntax::Header,
            out: &mut self.out.bytes,
        };
        let scratch = &mut self.out.scratch;
        for form in &self.encoder.key_forms {
            if form.write_fields(row, &mut writer, scratch).is_some() {
                return Ok(Some((name, start..writer.out.len())));
            }
            writer.out.truncate(start);
        }
        key.row
            .write_row(&self.encoder.table, row, &mut writer, scratch)?;
        Ok(Some((name, start..self.out.bytes.len())))
    }

    /// Writes the value of an event whose key and header are in `entry`, and appends the event.
    fn write_event(
        &mut self,
        op: &str,
        before: Option<RowValues<'_>>,
        after: Option<RowValues<'_>>,
        mut entry: EventEntry,
    ) -> Result<(), EncodeError> {
        let (encoder, source) = (self.encoder, self.source);
        let (table, frame) = (&encoder.table, &encoder.value_frame);
        let (bytes, scratch) = (&mut self.out.bytes, &mut self.out.scratch);
        if let Some(order) = &mut self.order {
            order.advance();
        }
        let order = self.order;
        entry.value = match (encoder.is_flattened, after) {
            (true, None) => None,
            (true, Some(row)) => Some(frame.write_record(bytes, |writer| {
                encoder.row.write_row(table, row, writer, scratch)
            })?),
            (false, _) => Some(frame.write_record::<EncodeError>(bytes, |writer| {
                writer.begin_struct();
                for (name, row) in [("before", before), ("after", after)] {
                    writer.begin_field(name);
                    match row {
                        Some(row) => encoder.row.write_row(
                            table,
                            row,
                            writer.mark_present(Optional),
                            scratch,
                        )?,
                        None => writer.write_null(Optional),
                    }
                }
                let buffer = &mut scratch.converted;
                encoder.source.write_source(
                    (&table.schema, &table.name),
                    source,
                    writer.begin_field("source"),
                    buffer,
                );
                writer.begin_field("transaction");
                match order {
                    Some(order) => order.write_block(source, writer.mark_present(Optional), buffer),
                    None => writer.write_null(Optional),
                }
                writer.begin_field("op").write_string(op.as_bytes());
                writer
                    .begin_field("ts_ms")
                    .write_optional_int(Some(source.now_us.div_euclid(1000)));
                write_fine_times(source.now_us, writer);
                writer.end_struct();
                Ok(())
            })?),
        };
        self.out.entries.push(entry);
        Ok(())
    }
}

//! The encoder of one table, with its names and schemas.

mod events;
pub(crate) mod removal;

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, Table, Value, row};

use self::events::ChangeWriter;
use crate::buffer::EventBuffer;
use crate::change::{EncodeError, EventSource, RowChange};
use crate::compatibility::FieldChanges;
use crate::envelope::{SourceEncoder, envelope_schema};
use crate::flatten::extend_row_type;
use crate::key::choose_key;
use crate::key::form::{FormEncoder, KeyComparison, KeyForm, KeyLoss, RouteField, TableKey};
use crate::mask::RowMasker;
use crate::names::{TOPIC_NAME_MAX_BYTES, name_own_topic, schema_namespace, topic_name};
use crate::refusal;
use crate::row::RowEncoder;
use crate::schema::{ConnectSchema, ConnectType, RecordFrame};
use crate::settings::{EventSettings, FlattenSettings, RouteKeys};
use crate::transaction::TransactionEncoder;
use crate::writer::RowPart;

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
    /// Set if events are flattened.
    flatten: Option<FlattenSettings>,
}

impl TableEncoder {
    /// Derives the table's topic, key and schemas.
    ///
    /// Fails if its key is not known, or if a column has no field in the format.
    pub fn new(table: &Table, facts: &TableFacts, settings: &EventSettings) -> Result<Self, Stop> {
        Self::with_changes(table, facts, settings, &FieldChanges::default())
    }

    /// Like [`Self::new`], with changes to the fields of the values.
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
        let namespace = if settings.route_keys == RouteKeys::Unchanged {
            schema_namespace(
                settings,
                &name_own_topic(settings, &table.schema, &table.name),
            )
        } else {
            schema_namespace(settings, &topic)
        };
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
        if settings.is_flattened {
            extend_row_type(table, &settings.flatten, &mut value_schema.base)?;
        } else {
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
            flatten: settings.is_flattened.then(|| settings.flatten.clone()),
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
    pub fn find_column(&self, field: &str) -> Option<&str> {
        Some(&self.table.columns[self.row.find_column(field)?].name)
    }

    /// Compares the forms of the topic's keys with the table's key, and removes those that cannot
    /// hold its existing keys.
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
    pub fn create_key_form(&self, earlier: &[KeyForm], changes: &FieldChanges) -> Option<KeyForm> {
        Some(self.key.as_ref()?.create_form(earlier, changes))
    }

    /// Writes each key in the first of these forms that holds it. They must have been compared,
    /// and completed with a new form if they needed one.
    pub fn set_key_forms(&mut self, forms: &[KeyForm]) {
        let Some(key) = &self.key else { return };
        let build = |form: &KeyForm| key.build_encoder(&mut form.clone(), &mut None);
        self.key_forms = forms.iter().filter_map(build).collect();
    }

    /// The Avro schema of the keys that have this id.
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
    if settings.route_keys != RouteKeys::Extended {
        return Ok(None);
    }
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

//! The records of Debezium's outbox event router, from a table's rows or from logical messages.
//!
//! A record's topic and schemas depend on its values. The caller chooses the topic, registers the
//! schemas, and sets their ids.

mod expansion;
mod message;
mod table;

use walbraid_schemas::Table;
use walbraid_schemas::pattern::Pattern;

pub use self::message::route_message;
pub use self::table::OutboxEncoder;
use crate::key::form::scalar::OutboxKey;
use crate::schema::RecordFrame;
use crate::schema::parsed::parse_scalar;
use crate::writer::{ValuePresence, ValueSyntax, ValueWriter};

/// Stands for the routing value in [`OutboxSettings::topic`].
pub const ROUTE_VARIABLE: &str = "{route}";

/// The `export.outbox_*` keys. The defaults are Debezium's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxSettings {
    /// The outbox tables.
    pub tables: Vec<Pattern>,
    /// Whether logical messages become outbox records, instead of message events.
    pub takes_messages: bool,
    /// The name of the topics.
    pub topic: String,
    /// The column of the `id` header.
    pub id_column: String,
    /// The column of the key.
    pub key_column: String,
    /// The column of the routing value.
    pub route_column: String,
    /// The column of the value.
    pub payload_column: String,
    /// Further columns, each with its header's name.
    pub headers: Vec<(String, String)>,
    /// Whether the key is plain text, as from Kafka's `StringConverter`.
    pub has_raw_key: bool,
    /// The form of the value.
    pub payload: OutboxPayload,
}

impl Default for OutboxSettings {
    fn default() -> Self {
        Self {
            tables: Vec::new(),
            takes_messages: false,
            topic: format!("outbox.event.{ROUTE_VARIABLE}"),
            id_column: "id".to_owned(),
            key_column: "aggregateid".to_owned(),
            route_column: "aggregatetype".to_owned(),
            payload_column: "payload".to_owned(),
            headers: Vec::new(),
            has_raw_key: false,
            payload: OutboxPayload::Field,
        }
    }
}

impl OutboxSettings {
    /// Whether this is an outbox table.
    pub fn includes_table(&self, schema: &str, table: &str) -> bool {
        self.tables
            .iter()
            .any(|one| one.matches_table(schema, table))
    }

    /// The column and the name of each header, in their order.
    fn list_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let further = self
            .headers
            .iter()
            .map(|(column, name)| (&**column, &**name));
        [(&*self.id_column, "id")].into_iter().chain(further)
    }
}

/// The form of an outbox record's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutboxPayload {
    /// The column's field, in the export's format.
    Field,
    /// The same, but a JSON object becomes a struct.
    Expanded,
    /// The column's text or bytes, and nothing around them.
    Raw,
}

/// One outbox event.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct OutboxRecord {
    /// The routing value, unless it is NULL. It is users' text.
    pub route: Option<Vec<u8>>,
    /// The key. It is complete after [`crate::RoutedKeyEncoder::write_key`].
    pub key: RecordPart,
    /// The key's value, if its bytes depend on the earlier keys of the topic.
    pub(crate) key_value: Option<OutboxKey>,
    /// The value.
    pub value: RecordPart,
    /// The headers' names and values.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl OutboxRecord {
    /// The outbox table whose column is the key.
    pub fn find_key_table(&self) -> Option<&Table> {
        Some(&self.key_value.as_ref()?.column.as_ref()?.table)
    }
}

/// Turns a value in the syntax of a header into its text: a string loses its quotes.
pub(crate) fn remove_quotes(header: Vec<u8>) -> Vec<u8> {
    serde_json::from_slice::<String>(&header).map_or(header, String::into_bytes)
}

/// A key or a value.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RecordPart {
    /// Its bytes, unless Kafka gets null.
    pub bytes: Option<Vec<u8>>,
    /// The Avro schema whose id the bytes need.
    pub schema: Option<String>,
    /// Whether Avro's bytes follow the schema id without their length.
    lacks_length: bool,
}

/// The bytes of Confluent's framing before an Avro datum.
const AVRO_HEAD_BYTES: usize = 5;

/// Removes the length from a framed value of the schema `bytes`, as Confluent's framing does.
pub(crate) fn remove_length(framed: &mut Vec<u8>) {
    let datum = framed[AVRO_HEAD_BYTES..].iter();
    let last = AVRO_HEAD_BYTES + datum.take_while(|byte| **byte >= 0x80).count();
    framed.drain(AVRO_HEAD_BYTES..=last);
}

impl RecordPart {
    /// Completes the frame of a part that has a schema.
    pub fn set_schema_id(&mut self, id: u32) {
        if let Some(bytes) = self.bytes.as_mut().filter(|_| self.schema.is_some()) {
            bytes[1..AVRO_HEAD_BYTES].copy_from_slice(&id.to_be_bytes());
        }
    }

    /// Whether the Avro schema must become a union with null to continue a subject with these
    /// versions. Confluent's converter registers an expanded payload so, and Apicurio's does not.
    /// A column that has become NOT NULL keeps its union too.
    pub fn needs_union(&self, versions: &[&str]) -> bool {
        let describe = |text: &str| {
            let parsed = parse_scalar(text, true)?;
            let is_union = parsed.presence != ValuePresence::Required;
            Some((parsed.field_type.base == "struct", is_union))
        };
        let Some((is_record, false)) = self.schema.as_deref().and_then(describe) else {
            return false;
        };
        let mut earlier = versions.iter().rev().filter_map(|text| describe(text));
        earlier.find(|one| one.0 == is_record) == Some((is_record, true))
    }

    /// Makes the Avro schema a union with null.
    pub fn wrap_in_union(&mut self) {
        let (Some(bytes), Some(schema)) = (&mut self.bytes, &mut self.schema) else {
            return;
        };
        *schema = format!(r#"["null",{schema}]"#);
        let datum = bytes.split_off(AVRO_HEAD_BYTES);
        let mut writer = ValueWriter {
            syntax: ValueSyntax::Avro,
            out: bytes,
        };
        writer.mark_present(ValuePresence::Optional);
        if std::mem::take(&mut self.lacks_length) {
            writer.write_bytes(&datum);
        } else {
            writer.out.extend_from_slice(&datum);
        }
    }

    pub(crate) fn of_raw(bytes: Option<Vec<u8>>) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    fn encode<E>(
        frame: &RecordFrame,
        write: impl FnOnce(&mut ValueWriter<'_>) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut bytes = Vec::new();
        frame.write_record(&mut bytes, write)?;
        Ok(Self {
            bytes: Some(bytes),
            schema: frame.avro_schema().map(str::to_owned),
            lacks_length: false,
        })
    }
}

//! The records of Debezium's outbox event router, from a table's rows or from logical messages.
//!
//! A record's topic and schemas depend on its values. The caller chooses the topic, registers the
//! schemas, and sets their ids.

mod expansion;
mod message;
mod table;

use walbraid_schemas::pattern::Pattern;

pub use self::message::route_message;
pub use self::table::OutboxEncoder;
use crate::schema::RecordFrame;
use crate::writer::ValueWriter;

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
    /// The key.
    pub key: RecordPart,
    /// The value.
    pub value: RecordPart,
    /// The headers' names and values.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// A key or a value.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RecordPart {
    /// Its bytes, unless Kafka gets null.
    pub bytes: Option<Vec<u8>>,
    /// The Avro schema whose id the bytes need.
    pub schema: Option<String>,
}

impl RecordPart {
    /// Completes the frame of a part that has a schema.
    pub fn set_schema_id(&mut self, id: u32) {
        if let Some(bytes) = self.bytes.as_mut().filter(|_| self.schema.is_some()) {
            bytes[1..5].copy_from_slice(&id.to_be_bytes());
        }
    }

    fn of_raw(bytes: Option<Vec<u8>>) -> Self {
        Self {
            bytes,
            schema: None,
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
        })
    }
}

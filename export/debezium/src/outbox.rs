//! The records of Debezium's outbox event router, from a table's rows or from logical messages.
//!
//! A record's topic and schemas depend on its values. The caller chooses the topic, registers the
//! schemas, and sets their ids.

mod expansion;
mod message;
pub(crate) mod routed_keys;
mod table;

use walbraid_schemas::Table;

pub use self::message::route_message;
pub use self::table::OutboxEncoder;
use crate::key::form::scalar::OutboxKey;
use crate::schema::parsed::parse_scalar;
use crate::schema::{AVRO_HEAD_BYTES, RecordFrame};
use crate::writer::{ValuePresence, ValueSyntax, ValueWriter};

/// One outbox event.
#[derive(Debug, Default)]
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

/// A key or a value.
#[derive(Debug, Default)]
pub struct RecordPart {
    /// Its bytes, unless Kafka gets null.
    pub bytes: Option<Vec<u8>>,
    /// The Avro schema whose id the bytes need.
    pub schema: Option<String>,
    /// Whether Avro's bytes follow the schema id without their length.
    lacks_length: bool,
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

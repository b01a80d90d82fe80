//! Debezium's events for logical messages.

use crate::buffer::{EventBuffer, EventEntry};
use crate::change::EventSource;
use crate::envelope::{SourceEncoder, block_schema, source_schema};
use crate::schema::ConnectType::{Int64, String};
use crate::schema::{ConnectType, RecordFrame};
use crate::settings::{BinaryMode, EventSettings};
use crate::transaction::TransactionEncoder;
use crate::writer::ValuePresence::Optional;

/// Encodes the events of the topic `<prefix>.message`.
#[derive(Debug)]
pub struct MessageEncoder {
    key_frame: RecordFrame,
    value_frame: RecordFrame,
    source: SourceEncoder,
    binary: BinaryMode,
}

impl MessageEncoder {
    /// The name under which an END event counts messages.
    pub const COLLECTION: &str = "LOGICAL_DECODING_MESSAGE";

    /// The topic of the events.
    pub fn name_topic(settings: &EventSettings) -> std::string::String {
        format!("{}.message", settings.topic_prefix)
    }

    /// An encoder for the messages of this database.
    pub fn new(settings: &EventSettings, database: &str) -> Self {
        let name = |fields: ConnectType, name| {
            fields.named(&format!("io.debezium.connector.postgresql.Message{name}"))
        };
        let key = ConnectType::of_fields([("prefix", String.optional())]);
        let message = ConnectType::of_fields([
            ("prefix", String.optional()),
            (
                "content",
                ConnectType::of_binary(settings.binary).optional(),
            ),
        ]);
        let value = ConnectType::of_fields([
            ("op", String.required()),
            ("ts_ms", Int64.optional()),
            ("source", source_schema()),
            ("transaction", block_schema()),
            ("message", name(message, "")),
        ]);
        Self {
            key_frame: RecordFrame::new(&name(key, "Key"), settings.into()),
            value_frame: RecordFrame::new(&name(value, "Value"), settings.into()),
            source: SourceEncoder {
                topic_prefix: settings.topic_prefix.as_str().into(),
                database: database.into(),
            },
            binary: settings.binary,
        }
    }

    /// The Avro schemas of the keys and of the values.
    pub fn list_schemas(&self) -> [Option<&str>; 2] {
        [&self.key_frame, &self.value_frame].map(RecordFrame::avro_schema)
    }

    /// Sets the registry's ids of the two schemas. Call it before the first Avro event.
    pub fn set_schema_ids(&mut self, key: u32, value: u32) {
        self.key_frame.set_schema_id(key);
        self.value_frame.set_schema_id(value);
    }

    /// Appends a message's event. `transaction` must already have counted it.
    pub fn encode(
        &self,
        (prefix, content): (&str, &[u8]),
        source: &EventSource,
        transaction: Option<&TransactionEncoder>,
        out: &mut EventBuffer,
    ) {
        let (bytes, buffer) = (&mut out.bytes, &mut out.scratch.converted);
        let Ok(key) = self.key_frame.write_record::<!>(bytes, |writer| {
            writer.begin_struct();
            writer
                .begin_field("prefix")
                .mark_present(Optional)
                .write_string(prefix.as_bytes());
            writer.end_struct();
            Ok(())
        });
        let Ok(value) = self.value_frame.write_record::<!>(bytes, |writer| {
            writer.begin_struct();
            writer.begin_field("op").write_string(b"m");
            writer
                .begin_field("ts_ms")
                .write_optional_int(Some(source.now_us.div_euclid(1000)));
            self.source
                .write_source(("", ""), source, writer.begin_field("source"), buffer);
            writer.begin_field("transaction");
            match transaction.map(|counts| counts.read_order(Self::COLLECTION)) {
                Some(order) => order.write_block(source, writer.mark_present(Optional), buffer),
                None => writer.write_null(Optional),
            }
            writer.begin_field("message").begin_struct();
            writer
                .begin_field("prefix")
                .mark_present(Optional)
                .write_string(prefix.as_bytes());
            writer
                .begin_field("content")
                .mark_present(Optional)
                .write_binary(content, self.binary);
            writer.end_struct();
            writer.end_struct();
            Ok(())
        });
        out.entries.push(EventEntry {
            key: Some(key),
            value: Some(value),
            ..EventEntry::default()
        });
    }
}

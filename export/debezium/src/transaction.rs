//! Transaction metadata: BEGIN and END events, and each event's `transaction` block.

use std::collections::BTreeMap;

use walbraid_schemas::Lsn;

use crate::buffer::{EventBuffer, EventEntry};
use crate::change::EventSource;
use crate::names::name_transaction_topic;
use crate::schema::ConnectType::{Int64, String};
use crate::schema::{ConnectType, RecordFrame};
use crate::settings::EventSettings;
use crate::writer::ValuePresence::Optional;
use crate::writer::{ValueWriter, push_digits};

/// Encodes the events of the topic `<prefix>.transaction`, and counts a transaction's events.
#[derive(Debug)]
pub struct TransactionEncoder {
    topic: Box<str>,
    key_frame: RecordFrame,
    value_frame: RecordFrame,
    total: i64,
    /// The events of each `schema.table` since BEGIN.
    by_table: BTreeMap<Box<str>, i64>,
}

/// An event's place in its transaction, counted from 1.
#[derive(Clone, Copy)]
pub(crate) struct EventOrder {
    pub(crate) total: i64,
    pub(crate) in_table: i64,
}

impl TransactionEncoder {
    /// An encoder that has counted no events.
    pub fn new(settings: &EventSettings) -> Self {
        let key = ConnectType::of_fields([("id", String.required())]);
        let collection = ConnectType::of_fields([
            ("data_collection", String.required()),
            ("event_count", Int64.required()),
        ]);
        let collections = Box::new(collection.named("event.collection").into_optional());
        let value = ConnectType::of_fields([
            ("status", String.required()),
            ("id", String.required()),
            ("event_count", Int64.optional()),
            (
                "data_collections",
                ConnectType::Array(collections).optional(),
            ),
            ("ts_ms", Int64.required()),
        ]);
        let frame = |fields: ConnectType, name| {
            let name = format!("io.debezium.connector.common.TransactionMetadata{name}");
            RecordFrame::new(&fields.named(&name), settings.into())
        };
        Self {
            topic: name_transaction_topic(settings).into(),
            key_frame: frame(key, "Key"),
            value_frame: frame(value, "Value"),
            total: 0,
            by_table: BTreeMap::new(),
        }
    }

    /// The topic of the BEGIN and END events.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The Avro schema of the keys, or `None` for JSON.
    pub fn key_schema(&self) -> Option<&str> {
        self.key_frame.avro_schema()
    }

    /// The Avro schema of the values, or `None` for JSON.
    pub fn value_schema(&self) -> Option<&str> {
        self.value_frame.avro_schema()
    }

    /// Sets the registry's ids of the two schemas. Call it before the first Avro event.
    pub fn set_schema_ids(&mut self, key: u32, value: u32) {
        self.key_frame.set_schema_id(key);
        self.value_frame.set_schema_id(value);
    }

    /// Appends the BEGIN event, and starts counting from zero.
    pub fn begin(&mut self, source: &EventSource, out: &mut EventBuffer) {
        self.total = 0;
        self.by_table.clear();
        self.append_event("BEGIN", source.commit_lsn, source, out, |writer| {
            writer.begin_field("event_count").write_null(Optional);
            writer.begin_field("data_collections").write_null(Optional);
        });
    }

    /// Appends the END event, with the counts since [`TransactionEncoder::begin`].
    pub fn end(&mut self, source: &EventSource, out: &mut EventBuffer) {
        self.append_event(
            "END",
            source.end_lsn.max(source.commit_lsn),
            source,
            out,
            |writer| {
                writer
                    .begin_field("event_count")
                    .write_optional_int(Some(self.total));
                writer
                    .begin_field("data_collections")
                    .mark_present(Optional);
                let mut array = writer.begin_array();
                for (table, count) in &self.by_table {
                    writer
                        .begin_item(&mut array)
                        .mark_present(Optional)
                        .begin_struct();
                    writer
                        .begin_field("data_collection")
                        .write_string(table.as_bytes());
                    writer.begin_field("event_count").write_int(*count);
                    writer.end_struct();
                }
                writer.end_array(array);
            },
        );
    }

    fn append_event(
        &self,
        status: &str,
        lsn: Lsn,
        source: &EventSource,
        out: &mut EventBuffer,
        write_counts: impl FnOnce(&mut ValueWriter<'_>),
    ) {
        let id = format_id(source.xid, lsn, &mut out.scratch.converted);
        let Ok(key) = self.key_frame.write_record::<!>(&mut out.bytes, |writer| {
            writer.begin_struct();
            writer.begin_field("id").write_string(id);
            writer.end_struct();
            Ok(())
        });
        let Ok(value) = self
            .value_frame
            .write_record::<!>(&mut out.bytes, |writer| {
                writer.begin_struct();
                writer.begin_field("status").write_string(status.as_bytes());
                writer.begin_field("id").write_string(id);
                write_counts(writer);
                writer
                    .begin_field("ts_ms")
                    .write_int(source.commit_time_us.div_euclid(1000));
                writer.end_struct();
                Ok(())
            });
        out.entries.push(EventEntry {
            key: Some(key),
            value: Some(value),
            ..EventEntry::default()
        });
    }

    /// Counts an event that has no `transaction` block.
    pub fn count_event(&mut self, collection: &str) {
        let mut order = self.read_order(collection);
        order.advance();
        self.store_order(collection, order);
    }

    /// The place of the transaction's last event, and of the table's.
    pub(crate) fn read_order(&self, table: &str) -> EventOrder {
        EventOrder {
            total: self.total,
            in_table: self.by_table.get(table).copied().unwrap_or(0),
        }
    }

    /// Counts the table's events up to `order`.
    pub(crate) fn store_order(&mut self, table: &str, order: EventOrder) {
        if order.total == self.total {
            return;
        }
        self.total = order.total;
        match self.by_table.get_mut(table) {
            Some(count) => *count = order.in_table,
            None => drop(self.by_table.insert(table.into(), order.in_table)),
        }
    }
}

impl EventOrder {
    pub(crate) fn advance(&mut self) {
        self.total += 1;
        self.in_table += 1;
    }

    /// Writes an event's `transaction` block.
    pub(crate) fn write_block(
        self,
        source: &EventSource,
        writer: &mut ValueWriter<'_>,
        buffer: &mut Vec<u8>,
    ) {
        writer.begin_struct();
        writer
            .begin_field("id")
            .write_string(format_id(source.xid, source.commit_lsn, buffer));
        writer.begin_field("total_order").write_int(self.total);
        writer
            .begin_field("data_collection_order")
            .write_int(self.in_table);
        writer.end_struct();
    }
}

pub(crate) fn format_id(xid: u32, lsn: Lsn, buffer: &mut Vec<u8>) -> &[u8] {
    buffer.clear();
    push_digits(buffer, xid.into(), 1);
    buffer.push(b':');
    push_digits(buffer, lsn.0, 1);
    buffer
}

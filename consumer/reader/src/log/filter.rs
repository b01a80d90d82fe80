//! Separates the stream's records from anything else in the topic.
//!
//! Anyone may write to a topic, and Kafka cannot delete a single record. Skipping foreign records
//! loses nothing, because the chain detects any gap. A record with the stream's own key is never
//! skipped: if it cannot be decoded, the consumer stops.

use std::collections::HashSet;

use bytes::Bytes;
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use walbraid_kafka::topic::{check_version, report_unreadable_batch};
use walbraid_schemas::avro::frame;
use walbraid_schemas::envelope::headers;
use walbraid_schemas::envelope::{self, Envelope};
use walbraid_schemas::{Body, Incarnation, RECREATE_STREAM, Stop, StopKind};

use crate::log::record::FetchedRecord;

/// With more tables, the filter forgets which it has seen.
const SEEN_TABLES_MAX: usize = 20_000;

/// The filter of one read of the topic.
#[derive(Debug)]
pub(crate) struct StreamRecordFilter {
    /// The stream's incarnation and the end of its key. `None` accepts every stream.
    own: Option<(Incarnation, String)>,
    /// No record of the stream was seen at or after this offset.
    absent_from: i64,
    /// The last envelope, if it belongs to another incarnation.
    other: Option<(i64, Incarnation)>,
    /// The offset after the last record of any kind.
    next_offset: i64,
    unsupported: Option<Stop>,
    /// The claims and fingerprints of the tables that records have used.
    seen_tables: HashSet<(i64, i64)>,
}

impl StreamRecordFilter {
    /// A filter for a read that starts at `offset`.
    pub(crate) fn new(incarnation: Option<Incarnation>, offset: i64) -> StreamRecordFilter {
        StreamRecordFilter {
            own: incarnation.map(|own| (own, headers::key("", own))),
            absent_from: offset,
            other: None,
            next_offset: offset,
            unsupported: None,
            seen_tables: HashSet::new(),
        }
    }

    /// The offset after the last record that was seen.
    pub(crate) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Whether the record belongs to the stream.
    pub(crate) fn is_own(&mut self, message: &impl Message) -> bool {
        self.next_offset = message.offset() + 1;
        let has_key = message.key().is_some_and(|key| match &self.own {
            Some((_, suffix)) => key.ends_with(suffix.as_bytes()),
            None => headers::is_key(key),
        });
        if !has_key {
            let Some(Envelope { incarnation, .. }) = envelope_of(message) else {
                return false;
            };
            if self
                .own
                .as_ref()
                .is_some_and(|(own, _)| *own != incarnation)
            {
                self.other = Some((message.offset(), incarnation));
                return false;
            }
        }
        self.other = None;
        self.absent_from = message.offset() + 1;
        true
    }

    /// Whether this build knows the record's envelope version. If not, [`Self::error`] says so.
    pub(crate) fn is_supported(&mut self, message: &BorrowedMessage<'_>) -> bool {
        self.unsupported = check_version(message).err();
        self.unsupported.is_none()
    }

    /// Whether a poll's error reports an unreadable batch. If so, [`Self::error`] names it.
    pub(crate) fn is_unreadable(&mut self, error: &KafkaError, topic: &str, lane: i32) -> bool {
        self.unsupported = report_unreadable_batch(error, topic, lane, self.next_offset);
        self.unsupported.is_some()
    }

    /// Gives a record its schema copies. A claim copies a schema at its first use, so the headers
    /// of other records need not be parsed. A record without a registry has its copies already.
    pub(crate) fn attach_schema_copies(
        &mut self,
        message: &BorrowedMessage<'_>,
        record: &mut FetchedRecord,
    ) {
        let Ok(envelope) = &record.envelope else {
            return;
        };
        let Body::Part(part) = &envelope.body else {
            return;
        };
        if self.seen_tables.len() > SEEN_TABLES_MAX {
            self.seen_tables.clear();
        }
        let mut has_new = false;
        for table in &part.tables {
            has_new |= self
                .seen_tables
                .insert((envelope.claim_offset, table.fingerprint));
        }
        if has_new && !record.is_unregistered() {
            record.read_schema_headers(message);
        }
    }

    /// Why reading must stop: an unreadable record, or a topic that now holds another incarnation
    /// and nothing of this one. `ends` gives the topic's first and end offsets.
    pub(crate) fn error(&mut self, ends: impl FnOnce() -> Option<(i64, i64)>) -> Option<Stop> {
        if self.unsupported.is_some() {
            return self.unsupported.take();
        }
        let (offset, other) = self.other.take()?;
        let (own, _) = self.own.as_ref()?;
        let (first, end) = ends()?;
        (first >= self.absent_from && offset + 1 >= end).then(|| {
            let message = "the topic holds only records of another setup of the stream";
            Stop::new(StopKind::Incarnation, message)
                .detail(format!(
                    "They belong to incarnation {other}. The subscriber follows incarnation {own}."
                ))
                .hint(format!(
                    "Check \"kafka.topic\". If it is correct: {RECREATE_STREAM}"
                ))
        })
    }
}

/// The record's envelope, if it has one.
pub(crate) fn envelope_of(message: &impl Message) -> Option<Envelope> {
    let (_, datum) = frame::split(message.payload()?).ok()?;
    envelope::decode(&Bytes::copy_from_slice(datum)).ok()
}

//! Reads one table's topic for a sweep, writes its deletes, and notes why they may not suffice.

use std::ops::Range;

use rdkafka::Message;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::message::BorrowedMessage;
use walbraid_debezium::{
    EncodeError, EventBuffer, EventSource, KeyOwner, RemovalEncoder, RowChange, RowRemoval,
    TableEncoder,
};
use walbraid_kafka::client::Probe;
use walbraid_kafka::topic::{RangeReader, ReadError};
use walbraid_reader::error::Failure;
use walbraid_schemas::StopKind;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table_sync::Id;

use super::keys::{CopiedKeys, STALE_KEYS_MAX, StaleKeys, choose_partition};
use super::topics::{SweepClients, retry_session};
use crate::listing::is_in_shared_topic;
use crate::state::{CopyStart, RewindCause, SweepOutcome};
use crate::table_sync::due::DueCopy;
use crate::turns::TurnDeadline;
use crate::writer::ExportWriter;

/// One table of a sweep.
pub(super) struct SweptTable {
    /// The id of its copy.
    pub(super) id: Id,
    topic: String,
    encoder: RemovalEncoder,
    is_keyed: bool,
    source: EventSource,
    /// The offsets of each partition before the first delete.
    offsets: Vec<Range<i64>>,
    /// The offsets below which an earlier repair has settled all keys.
    settled: Vec<i64>,
    /// The event that empties the readers of a table without a key, if they can rely on one.
    truncate: EventBuffer,
    obstacle: Option<RewindCause>,
    deleted_keys: u64,
}

impl SweptTable {
    pub(super) fn new(
        writer: &ExportWriter<'_>,
        copy: &DueCopy,
        mut encoder: TableEncoder,
        offsets: Vec<Range<i64>>,
    ) -> Self {
        let config = writer.config;
        let entry = &writer.state.tables()[&copy.table];
        let repaired = entry
            .repaired_from
            .as_ref()
            .filter(|one| one.topic_id == entry.topic_id);
        let mut settled = repaired.map_or_else(Vec::new, |one| one.offsets.clone());
        settled.resize(offsets.len(), 0);
        let had_all_rows = config.exports_existing_rows
            || repaired.is_some()
            || writer.state.has_other_writer(config);
        let source = copy.describe_source(writer);
        let is_keyed = encoder.key_columns().next().is_some();
        let mut obstacle = (!had_all_rows).then_some(RewindCause::UnexportedRows);
        let mut truncate = EventBuffer::default();
        if !is_keyed && offsets.iter().any(|range| range.end > 0) {
            obstacle = Some(RewindCause::NoKey);
            // Kafka has no order across partitions. Most settings give no event, or refuse one.
            if offsets.len() == 1 && !is_in_shared_topic(config, &copy.table) {
                let _ = encoder.encode(RowChange::Truncate, &source, None, &mut truncate);
            }
        }
        Self {
            id: copy.copy.id,
            topic: encoder.topic().to_owned(),
            encoder: RemovalEncoder::new(
                encoder,
                &config.events,
                writer.state.predecessor.is_some(),
            ),
            is_keyed,
            source,
            offsets,
            settled,
            truncate,
            obstacle,
            deleted_keys: 0,
        }
    }

    /// Whether the topic can have keys of the table.
    pub(super) fn has_keys(&self) -> bool {
        self.is_keyed && self.offsets.iter().any(|range| !range.is_empty())
    }

    pub(super) fn encode_key<'b>(
        &self,
        line: &[u8],
        buffer: &'b mut EventBuffer,
    ) -> Result<&'b [u8], Failure> {
        self.encoder
            .encode_key(line, buffer)
            .map_err(|error| match error {
                EncodeError::Refused(stop) => Failure::Definite(stop),
                other => {
                    let message =
                        format!("cannot write a key of topic \"{}\": {other}", self.topic);
                    Failure::definite(StopKind::Undecodable, message)
                }
            })
    }

    pub(super) fn open_scan(&self, clients: &SweepClients) -> TopicScan {
        TopicScan {
            reader: clients.open_reader(&self.topic),
            stale: StaleKeys::new(STALE_KEYS_MAX),
            step: ScanStep::Start,
            events: EventBuffer::default(),
        }
    }

    fn add_obstacle(&mut self, cause: RewindCause) {
        self.obstacle = Some(self.obstacle.map_or(cause, |other| other.min(cause)));
    }

    /// Notes a record whose row no delete can remove, unless readers have been rewound past it.
    fn note_kept_record(&mut self, record: &BorrowedMessage<'_>, cause: RewindCause) {
        if Some(&record.offset()) >= self.settled.get(record.partition() as usize) {
            self.add_obstacle(cause);
        }
    }

    /// The hash of the record's key, if the copy lacks that key.
    fn find_missing_key(&mut self, record: &BorrowedMessage<'_>, keys: &CopiedKeys) -> Option<u64> {
        let key = record.key()?;
        if choose_partition(key, self.offsets.len()) == record.partition() as usize {
            return keys.find_missing(self.id, key);
        }
        if self.encoder.find_owner(key) != KeyOwner::OtherTable {
            self.note_kept_record(record, RewindCause::OtherKeys);
        }
        None
    }

    /// Deletes the row whose last event this is.
    async fn delete_row(
        &mut self,
        writer: &mut ExportWriter<'_>,
        record: &BorrowedMessage<'_>,
        events: &mut EventBuffer,
    ) -> Result<(), Failure> {
        let key = record.key().unwrap_or_default();
        let value = record.payload().unwrap_or_default();
        let offsets = writer.state.offsets().get(&self.topic);
        let is_own =
            offsets.is_some_and(|one| one.has_written(record.partition(), record.offset()));
        let owner = match self.encoder.find_owner(key) {
            KeyOwner::OtherTable => return Ok(()),
            KeyOwner::AnyExport if is_own => KeyOwner::Table,
            owner => owner,
        };
        if let Some(id) = self.encoder.find_missing_schema(value) {
            let schema = writer.output.factory.read_schema(id).await?;
            self.encoder.add_schema(id, schema.as_deref());
        }
        events.clear();
        match (
            owner,
            self.encoder
                .encode_removal(key, value, &self.source, events),
        ) {
            (_, RowRemoval::Needless) => {}
            (KeyOwner::Table, RowRemoval::Written) => {
                self.deleted_keys += 1;
                writer.metrics.stale_keys.inc();
                writer.output.write_events(&self.topic, events).await?;
            }
            (KeyOwner::AnyTable, _) => self.note_kept_record(record, RewindCause::SharedTopic),
            (KeyOwner::AnyExport, _) | (_, RowRemoval::Foreign) => {
                self.note_kept_record(record, RewindCause::OtherWriter);
            }
            _ => self.note_kept_record(record, RewindCause::OtherKeys),
        }
        Ok(())
    }

    /// Finds the place of the rows that follow. The deletes must have been committed.
    pub(super) async fn finish(
        mut self,
        writer: &mut ExportWriter<'_>,
        name: &TableName,
        clients: &SweepClients,
    ) -> Result<SweepOutcome, Failure> {
        let offsets = clients.read_offsets(&self.topic).await?;
        if offsets
            .iter()
            .zip(&self.settled)
            .any(|(held, settled)| held.start > *settled)
        {
            self.add_obstacle(RewindCause::ExpiredEvents);
        }
        if self.deleted_keys > 0 {
            tracing::info!(
                event = "export_keys_deleted",
                "deleted {} key(s) that table {name} no longer has",
                self.deleted_keys
            );
        }
        writer
            .output
            .write_events(&self.topic, &self.truncate)
            .await?;
        let start = CopyStart {
            topic_id: writer.state.tables()[name].topic_id.clone(),
            offsets: offsets.iter().map(|range| range.end).collect(),
        };
        Ok(SweepOutcome {
            start,
            obstacle: self.obstacle,
            has_truncate: !self.truncate.is_empty(),
        })
    }
}

/// The comparison of one topic with the copied keys of one pass.
pub(super) struct TopicScan {
    reader: RangeReader<Probe>,
    stale: StaleKeys,
    step: ScanStep,
    events: EventBuffer,
}

#[derive(Clone, Copy, PartialEq)]
enum ScanStep {
    Start,
    /// Reads the topic to find the last record of each stale key.
    Find,
    /// Reads it again to delete the rows of those records.
    Delete,
}

impl TopicScan {
    /// Reads records until the deadline. Returns whether the comparison has ended.
    pub(super) async fn advance(
        &mut self,
        writer: &mut ExportWriter<'_>,
        table: &mut SweptTable,
        keys: &CopiedKeys,
        deadline: TurnDeadline<'_>,
    ) -> Result<bool, Failure> {
        while !deadline.is_reached() {
            tokio::task::consume_budget().await;
            let has_record = match self.reader.next().await {
                Ok(Some(record)) => {
                    writer.metrics.compared_keys.inc();
                    let offset = record.offset();
                    match table.find_missing_key(&record, keys) {
                        Some(hash) if self.step == ScanStep::Find => {
                            self.stale
                                .follow_record(hash, offset, record.payload().is_some());
                        }
                        Some(hash) if self.stale.take_record(hash, offset) => {
                            table.delete_row(writer, &record, &mut self.events).await?;
                        }
                        _ => {}
                    }
                    true
                }
                Ok(None) => false,
                Err(error) if is_lasting(&error) => {
                    table.add_obstacle(RewindCause::UnreadableTopic);
                    table.offsets.clear();
                    false
                }
                Err(error) => return Err(retry_session(&error.into(), &table.topic)),
            };
            let is_done = !has_record || self.step == ScanStep::Delete && self.stale.is_empty();
            if is_done && !self.begin_next_read(table)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns false if the topic need not be read again.
    fn begin_next_read(&mut self, table: &SweptTable) -> Result<bool, Failure> {
        let failed = |error| retry_session(&error, &table.topic);
        self.reader.client().unassign().map_err(failed)?;
        self.step = if self.step == ScanStep::Find && !self.stale.is_empty() {
            ScanStep::Delete
        } else if self.step == ScanStep::Start || self.stale.begin_next_pass() {
            ScanStep::Find
        } else {
            return Ok(false);
        };
        let ranges = (0..).zip(table.offsets.iter().cloned());
        self.reader.assign(ranges, false).map_err(failed)?;
        Ok(true)
    }
}

fn is_lasting(error: &ReadError) -> bool {
    match error {
        ReadError::Unreadable(..) => true,
        ReadError::Failed(error) => {
            error.rdkafka_error_code() == Some(Code::TopicAuthorizationFailed)
        }
        ReadError::TimedOut | ReadError::Cancelled => false,
    }
}

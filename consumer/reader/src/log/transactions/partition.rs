//! Reads the envelopes of one partition from any offset, and recognizes the partition's end.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::BorrowedMessage;
use walbraid_kafka::client;
use walbraid_kafka::topic::{RangeReader, ReadError, ends_fetching, watermarks};
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::{NO_CLAIM, headers};
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop, StopKind};

use crate::error::{Cause, Failure, Retry};
use crate::log::client::{Clients, ReaderContext};
use crate::log::record::FetchedRecord;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Reading this many records is faster than another step of a search.
pub(super) const SEARCH_RECORDS_MIN: i64 = 500;

pub(super) struct PartitionRecord {
    pub(super) offset: i64,
    pub(super) envelope: Envelope,
    pub(super) wal_previous: Lsn,
    pub(super) layout: Layout,
    pub(super) inventory_chunks: Vec<Vec<u8>>,
    pub(super) sequence_headers: Vec<Vec<u8>>,
    pub(super) schema_headers: Vec<(String, Vec<u8>)>,
    /// Kafka's timestamp, in milliseconds since 1970.
    pub(super) written_ms: i64,
}

pub(super) struct PartitionReader {
    reader: RangeReader<BaseConsumer<ReaderContext>>,
    number: i32,
    /// The offsets that the partition had when it was opened.
    pub(super) offsets: Range<i64>,
    pub(super) follows: bool,
    retry: Retry,
}

impl PartitionReader {
    pub(super) async fn open(clients: &Clients, topic: &str, lane: u32) -> Result<Self, Failure> {
        let mut config = clients.reader();
        config.set("enable.partition.eof", "true");
        let consumer: Arc<BaseConsumer<_>> = client::create(&config, ReaderContext::default())?;
        let (topic, number) = (topic.to_owned(), lane.cast_signed());
        let open = tokio::task::spawn_blocking(move || {
            let ends = watermarks(&consumer, &topic, number, TIMEOUT);
            let (first, end) = ends.map_err(|error| consumer.context().failure(error))?;
            let retry = Retry::new("reading from Kafka");
            Ok(Self {
                reader: RangeReader::new(consumer, &topic, TIMEOUT),
                number,
                offsets: first..end,
                follows: false,
                retry,
            })
        });
        open.await.unwrap_or(Err(Failure::Shutdown))
    }

    /// Continues at `offset`, and past the initial end if `follows` is set.
    pub(super) fn seek(&mut self, offset: i64, follows: bool) -> Result<(), Failure> {
        self.follows = follows;
        let range = (self.number, offset..self.offsets.end);
        Ok(self.reader.assign([range], follows)?)
    }

    /// The next record. Waits only for those that existed when the partition was opened.
    pub(super) async fn read(&mut self) -> Result<Option<PartitionRecord>, Failure> {
        let client = Arc::clone(self.reader.client());
        let mut refusal = None;
        let error = loop {
            let tolerates = |error: &KafkaError| {
                if ends_fetching(error) {
                    return false;
                }
                match client.context().failure(error.clone()) {
                    Failure::Transient(transient) => _ = self.retry.failed(&transient),
                    definite => refusal = Some(definite),
                }
                refusal.is_none()
            };
            match self.reader.next_tolerating(tolerates).await {
                Ok(Some(message)) => {
                    self.retry.worked();
                    if let Some(record) = decode(&message)? {
                        return Ok(Some(record));
                    }
                }
                Ok(None) => return Ok(None),
                Err(error) => break error,
            }
        };
        Err(refusal.unwrap_or_else(|| self.describe_failure(&error)))
    }

    /// After a temporary failure, a resumed reader finds out whether a transaction is missing.
    fn describe_failure(&self, error: &ReadError) -> Failure {
        let topic = self.reader.topic();
        if let Some(stop) = error.describe_batch(topic) {
            return Failure::Definite(stop);
        }
        let next = self.reader.position(self.number).unwrap_or_default();
        let problem = match error {
            ReadError::Failed(_) => "no longer has",
            _ => "did not send",
        };
        let message = format!("Kafka {problem} record {next} of topic \"{topic}\"");
        Failure::transient(Cause::Kafka, StopKind::KafkaUnreachable, message)
    }

    /// The last heartbeat or part of the newest writer among the last records.
    pub(super) async fn newest(mut self) -> Result<Option<PartitionRecord>, Failure> {
        let writer = |record: &PartitionRecord| match record.envelope.claim_offset {
            NO_CLAIM => record.offset,
            claim => claim,
        };
        let (mut newest, mut window) = (None, 16);
        while newest.is_none() && !self.offsets.is_empty() {
            let from = self.offsets.start.max(self.offsets.end - window);
            self.seek(from, false)?;
            while let Some(record) = self.read().await? {
                if matches!(record.envelope.body, Body::Heartbeat(_) | Body::Part(_)) {
                    newest = newest.into_iter().chain([record]).max_by_key(writer);
                }
            }
            (self.offsets.end, window) = (from, window * 2);
        }
        Ok(newest)
    }

    /// The offset that follows the last link that ends before `lsn`.
    pub(super) async fn search_lsn(
        &mut self,
        incarnation: Incarnation,
        lsn: Lsn,
    ) -> Result<i64, Failure> {
        let (mut low, mut high) = (self.offsets.start, self.offsets.end);
        while !lsn.is_invalid() && high - low > SEARCH_RECORDS_MIN {
            let middle = low.midpoint(high);
            match self.is_before(middle, incarnation, lsn).await? {
                true => low = middle,
                false => high = middle,
            }
        }
        self.skip_to(low, incarnation, lsn).await
    }

    /// The offset, from `offset` on, that follows the last link that ends before `lsn`.
    async fn skip_to(
        &mut self,
        mut offset: i64,
        incarnation: Incarnation,
        lsn: Lsn,
    ) -> Result<i64, Failure> {
        self.seek(offset, false)?;
        while !lsn.is_invalid()
            && let Some(record) = self.read().await?
        {
            match record.envelope.end_lsn {
                end if end.is_invalid() || record.envelope.incarnation != incarnation => {}
                end if end < lsn => offset = record.offset + 1,
                _ => break,
            }
        }
        Ok(offset)
    }

    /// Whether reading from `offset` reaches a link or heartbeat that ends before `lsn`.
    async fn is_before(
        &mut self,
        offset: i64,
        incarnation: Incarnation,
        lsn: Lsn,
    ) -> Result<bool, Failure> {
        self.seek(offset, false)?;
        while let Some(PartitionRecord { envelope, .. }) = self.read().await? {
            if envelope.incarnation == incarnation && !envelope.end_lsn.is_invalid() {
                return Ok(envelope.end_lsn < lsn);
            }
        }
        Ok(false)
    }
}

/// The layout of a record without lane information.
pub(super) fn single_lane() -> Layout {
    Layout {
        lanes: 1,
        ..Layout::default()
    }
}

/// Returns `None` for the record of another application.
fn decode(message: &BorrowedMessage<'_>) -> Result<Option<PartitionRecord>, Failure> {
    let FetchedRecord {
        offset,
        envelope,
        lane_info: lanes,
        inventory_chunks,
        sequence_headers,
        schema_headers,
        ..
    } = FetchedRecord::from_message(message);
    if envelope.is_err() && message.key().is_some_and(headers::is_key) {
        let text = format!(
            "record {offset} of partition {} cannot be decoded",
            message.partition()
        );
        let stop = Stop::new(StopKind::Undecodable, text);
        return Err(Failure::Definite(
            stop.hint("Use the producer's version of walbraid."),
        ));
    }
    Ok(envelope.ok().map(|envelope| PartitionRecord {
        offset,
        wal_previous: lanes
            .as_ref()
            .map_or(envelope.previous_end_lsn, |one| one.wal_previous_lsn),
        layout: lanes.map_or_else(single_lane, |one| one.layout),
        envelope,
        inventory_chunks,
        sequence_headers,
        schema_headers,
        written_ms: message.timestamp().to_millis().unwrap_or_default(),
    }))
}

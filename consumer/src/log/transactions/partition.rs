//! Reads the envelopes of one partition from any offset, and recognizes the partition's end.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset, TopicPartitionList};
use walbraid_kafka::client;
use walbraid_kafka::topic::{UnreadableBatch, watermarks};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::lanes::Layout;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop, StopKind, headers};

use crate::error::{Failure, Retry};
use crate::log::client::{Clients, ReaderContext};
use crate::log::record::FetchedRecord;

const TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(2);

pub(super) struct PartitionRecord {
    pub(super) offset: i64,
    pub(super) envelope: Envelope,
    pub(super) wal_previous: Lsn,
    pub(super) layout: Layout,
    pub(super) inventory_chunks: Vec<Vec<u8>>,
}

pub(super) struct PartitionReader {
    consumer: Arc<BaseConsumer<ReaderContext>>,
    topic: String,
    number: i32,
    /// The offsets that the partition had when it was opened.
    pub(super) offsets: Range<i64>,
    next: i64,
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
            let (next, end) = ends.map_err(|error| consumer.context().failure(error))?;
            let retry = Retry::new("reading from Kafka");
            Ok(Self {
                consumer,
                topic,
                number,
                offsets: next..end,
                next,
                follows: false,
                retry,
            })
        });
        open.await.unwrap_or(Err(Failure::Shutdown))
    }

    /// Continues at `offset`, and past the initial end if `follows` is set.
    pub(super) fn seek(&mut self, offset: i64, follows: bool) -> Result<(), Failure> {
        (self.next, self.follows) = (offset, follows);
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.topic, self.number, Offset::Offset(offset))?;
        Ok(self.consumer.assign(&list)?)
    }

    /// The next record. Waits only for those that existed when the partition was opened.
    pub(super) async fn read(&mut self) -> Result<Option<PartitionRecord>, Failure> {
        let mut since = Instant::now();
        while self.follows || self.next < self.offsets.end {
            let polled = self.consumer.poll(Duration::ZERO);
            match polled.map(|polled| polled.map(|one| (one.offset(), decode(&one)))) {
                Some(Ok((offset, record))) => {
                    (self.next, since) = (offset + 1, Instant::now());
                    self.retry.worked();
                    if let Some(record) = record? {
                        return Ok(Some(record));
                    }
                }
                // The last offsets can be transaction markers of a mirror.
                Some(Err(KafkaError::PartitionEOF(_))) => self.next = self.offsets.end,
                Some(Err(error)) => match self.failure(error) {
                    Failure::Transient(transient) => _ = self.retry.failed(&transient),
                    definite => return Err(definite),
                },
                None if self.next >= self.offsets.end => break,
                None if since.elapsed() < TIMEOUT => tokio::time::sleep(POLL).await,
                None => {
                    let (topic, next) = (&self.topic, self.next);
                    let message = format!("Kafka did not send record {next} of topic \"{topic}\"");
                    return Err(Failure::definite(StopKind::KafkaUnreachable, message));
                }
            }
        }
        Ok(None)
    }

    fn failure(&self, error: KafkaError) -> Failure {
        match UnreadableBatch::stop(&error, &self.topic, self.number, self.next) {
            Some(stop) => Failure::Definite(stop),
            None => self.consumer.context().failure(error),
        }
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

    /// The offset, from `offset` on, that follows the last link that ends before `lsn`.
    pub(super) async fn skip_to(
        &mut self,
        mut offset: i64,
        incarnation: Incarnation,
        lsn: Lsn,
    ) -> Result<i64, Failure> {
        self.seek(offset, false)?;
        while !lsn.is_invalid()
            && let Some(PartitionRecord { envelope, .. }) = self.read().await?
        {
            match envelope.end_lsn {
                end if end.is_invalid() || envelope.incarnation != incarnation => {}
                end if end < lsn => offset = self.next,
                _ => break,
            }
        }
        Ok(offset)
    }

    /// Whether reading from `offset` reaches a link or heartbeat that ends before `lsn`.
    pub(super) async fn is_before(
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
    let mut layout = Layout::default();
    layout.lanes = 1;
    layout
}

/// Returns `None` for the record of another application.
fn decode(message: &BorrowedMessage<'_>) -> Result<Option<PartitionRecord>, Failure> {
    let FetchedRecord {
        offset,
        envelope,
        lane_info: lanes,
        inventory_chunks,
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
    }))
}

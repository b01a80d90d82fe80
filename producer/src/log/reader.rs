//! The lane read by offset: a range of it, or its newest record.
//!
//! Owns a librdkafka consumer that joins no group and commits nothing. Does not judge what the
//! records say (`tail`, and `pipeline` at a jump of offsets).
//!
//! Records are read as they stand, uncommitted ones of a foreign transactional producer too: an
//! open transaction must not keep us waiting, and seeing one claim too many does no harm. Bytes
//! that are no envelope are passed over: the reader of the log stops by name at those that have a
//! stream's key, the writer only needs its own.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rdkafka::consumer::Consumer;
use rdkafka::message::{BorrowedMessage, Message};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::{self, Client, Probe};
use walbraid_kafka::topic::{RangeReader, watermarks};
use walbraid_schemas::avro::frame;
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::{Body, Envelope, Lsn, Stop, StopKind, envelope};

use crate::error::{self, ProducerFailure};
use crate::log::owner::RecordSample;
use crate::log::properties;
use crate::log::publish::CLOSE_TIMEOUT;
use walbraid_kafka::topic::TopicConfig;

/// Without a record for so long, the read of a producer has failed.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a question about the topic waits.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The lengths of the tails that are searched for a record with a position. Records can be large,
/// so the first is short. Foreign records and the notices of failed starts need the long ones.
const NEWEST_RECORDS: [i64; 4] = [4, 256, 4_096, 65_536];

/// How many of the oldest records help to decide whose lane it is.
const OLDEST_RECORDS: i64 = 8;

/// Reads one lane.
pub(crate) struct LaneReader {
    consumer: Client<Probe>,
    topic: String,
    lane: i32,
    patience: Duration,
    /// Held by who reads: there is one assignment.
    reading: Arc<Mutex<()>>,
    /// Answers the reads that it covers.
    window: Option<Arc<LaneWindow>>,
}

/// A record without its rows.
#[derive(Debug, Clone)]
pub(crate) struct SkimmedRecord {
    pub found: Found,
    pub info: Option<LaneInfo>,
}

/// The offsets of a lane at one moment, and its records from offset `from` to the end.
#[derive(Debug, Clone, Default)]
pub(crate) struct LaneWindow {
    pub offsets: Range<i64>,
    pub from: i64,
    pub records: Vec<SkimmedRecord>,
}

/// A record of the lane.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// Its offset.
    pub offset: i64,
    /// Its key, if it is text.
    pub key: Option<String>,
    /// When it was written, by the clock that Kafka took for it.
    pub written_at: Option<SystemTime>,
    /// The schema's id in the registry, or minus the envelope's version if there is none.
    pub schema_id: i32,
    /// What it says.
    pub envelope: Envelope,
}

/// Where a lane begins and ends, and its newest record.
#[derive(Debug, Clone, PartialEq)]
pub struct LaneEnd {
    /// Offsets held, the end excluded.
    pub offsets: Range<i64>,
    /// The newest record that is an envelope, if any of the last ones is.
    pub newest: Option<Found>,
    /// The highest LSN that one of the last records speaks of.
    pub published_lsn: Option<Lsn>,
    /// Up to where, at least, they say that links end; that of a run whose last part is missing
    /// ends behind its commit.
    pub link_lsn: Option<Lsn>,
}

impl LaneEnd {
    /// Whether the search for a position ended before the lane's start without finding one.
    pub fn is_position_unknown(&self) -> bool {
        let [.., longest] = NEWEST_RECORDS;
        self.published_lsn.is_none() && self.offsets.end - self.offsets.start > longest
    }

    fn see(&mut self, found: Found) {
        let Envelope {
            end_lsn,
            previous_end_lsn,
            ..
        } = found.envelope;
        let spoken = end_lsn.max(previous_end_lsn);
        // Claims and notices speak of none.
        if !spoken.is_invalid() {
            self.published_lsn = self.published_lsn.max(Some(spoken));
            let link = match &found.envelope.body {
                Body::Part(part) => spoken.max(Lsn(part.commit_lsn.0 + 1)),
                _ => previous_end_lsn,
            };
            self.link_lsn = self.link_lsn.max(Some(link));
        }
        self.newest = Some(found);
    }
}

/// Looks at the end of the lane, for as long as a producer would.
pub async fn inspect(kafka: &TopicConfig) -> Result<LaneEnd, Stop> {
    inspect_within(kafka, READ_TIMEOUT).await
}

/// Looks at the end of the lane; Kafka has so long for each answer.
pub async fn inspect_within(kafka: &TopicConfig, patience: Duration) -> Result<LaneEnd, Stop> {
    let mut reader = LaneReader::new(kafka)?;
    reader.patience = patience;
    let end = reader.end().await;
    reader.close().await;
    Ok(end?)
}

impl LaneReader {
    pub(crate) fn new(kafka: &TopicConfig) -> Result<LaneReader, ProducerFailure> {
        Ok(LaneReader {
            consumer: properties::probe(kafka)?.into(),
            topic: kafka.topic.clone(),
            lane: kafka.lane,
            patience: READ_TIMEOUT,
            reading: Arc::default(),
            window: None,
        })
    }

    pub(super) fn lane(&self) -> i32 {
        self.lane
    }

    /// Sets how long Kafka has for each response.
    pub(crate) fn within(mut self, patience: Duration) -> LaneReader {
        self.patience = patience;
        self
    }

    /// A reader of another partition that shares this one's client.
    pub(crate) fn for_lane(&self, lane: u32, window: Option<Arc<LaneWindow>>) -> LaneReader {
        LaneReader {
            consumer: Arc::clone(&self.consumer).into(),
            topic: self.topic.clone(),
            lane: lane.cast_signed(),
            patience: self.patience,
            reading: Arc::clone(&self.reading),
            window,
        }
    }

    /// Whether Kafka knows the topic; fails when it does not answer. The client is not polled for
    /// the reason: a caller that lost interest may be reading with it by then.
    pub(crate) async fn is_there(&self) -> Result<bool, ProducerFailure> {
        Ok(self.partitions_within(QUESTION_TIMEOUT).await? > 0)
    }

    /// The number of the topic's partitions; 0 if Kafka does not know it.
    pub(crate) async fn partitions(&self) -> Result<u32, ProducerFailure> {
        self.partitions_within(self.patience).await
    }

    pub(crate) async fn partitions_within(
        &self,
        timeout: Duration,
    ) -> Result<u32, ProducerFailure> {
        let topic = self.topic.clone();
        self.blocking(move |consumer| {
            let metadata = consumer
                .fetch_metadata(Some(&topic), timeout)
                .map_err(|error| error::kafka_call(&error, &topic))?;
            let found = metadata.topics().iter().find(|one| one.name() == topic);
            Ok(found.map_or(0, |one| one.partitions().len() as u32))
        })
        .await?
    }

    /// The offsets that the lane holds.
    pub(crate) async fn offsets(&self) -> Result<Range<i64>, ProducerFailure> {
        if let Some(window) = &self.window {
            return Ok(window.offsets.clone());
        }
        let (topic, lane, patience) = (self.topic.clone(), self.lane, self.patience);
        let (low, high) = self
            .blocking(move |consumer| {
                client::request(consumer, &topic, |consumer| {
                    watermarks(consumer, &topic, lane, patience)
                })
            })
            .await??;
        Ok(low..high)
    }

    /// Where the lane begins and ends, and its newest record.
    pub(crate) async fn end(&self) -> Result<LaneEnd, ProducerFailure> {
        self.end_of(None).await
    }

    /// Like [`LaneReader::end`], preferring the records of `stream`. Only the records of the
    /// incarnation that owns the lane are considered.
    pub(crate) async fn end_of(&self, stream: Option<&str>) -> Result<LaneEnd, ProducerFailure> {
        let offsets = self.offsets().await?;
        let last = |records: i64| offsets.start.max(offsets.end - records)..offsets.end;
        let keep = |all: &mut Vec<Found>, found| all.push(found);
        let window = last(NEWEST_RECORDS[0]);
        let newest = self.fold(window.clone(), Vec::new(), keep).await?;
        let mut sample = RecordSample::new(stream);
        let add = |sample: &mut RecordSample, found: &Found| {
            sample.add(found.offset, found.key.as_deref(), &found.envelope);
        };
        newest.iter().for_each(|found| add(&mut sample, found));
        if !sample.is_conclusive() {
            let oldest = offsets.start..window.start.min(offsets.start + OLDEST_RECORDS);
            sample = self
                .fold(oldest, sample, move |sample, found| add(sample, &found))
                .await?;
        }
        let owner = sample.owner();
        let see = move |end: &mut LaneEnd, found: Found| {
            if owner.is_none_or(|owner| owner == found.envelope.incarnation) {
                end.see(found);
            }
        };
        let mut end = LaneEnd {
            offsets: offsets.clone(),
            newest: None,
            published_lsn: None,
            link_lsn: None,
        };
        newest.into_iter().for_each(|found| see(&mut end, found));
        let mut searched = window.start;
        for tail in NEWEST_RECORDS.map(last) {
            if end.published_lsn.is_none() && tail.start < searched {
                searched = tail.start;
                end = self.fold(tail, end, see).await?;
            }
        }
        Ok(end)
    }

    /// Gives each envelope of a range to `each`, in order, and returns what was gathered. The range
    /// must lie within the lane.
    pub(crate) async fn fold<S: Send + 'static>(
        &self,
        range: Range<i64>,
        mut gathered: S,
        each: impl Fn(&mut S, Found) + Send + 'static,
    ) -> Result<S, ProducerFailure> {
        if let Some(window) = &self.window
            && window.from <= range.start
            && range.end <= window.offsets.end
        {
            let records = window.records.iter().map(|one| &one.found);
            for found in records.filter(|found| range.contains(&found.offset)) {
                each(&mut gathered, found.clone());
            }
            return Ok(gathered);
        }
        let each = move |gathered: &mut S, _, found, _| each(gathered, found);
        self.read([(self.lane, range)].into(), gathered, each).await
    }

    /// Reads a range of each of several partitions at once, and discards the rows.
    pub(crate) async fn skim(
        &self,
        ranges: &[(u32, Range<i64>)],
    ) -> Result<BTreeMap<u32, Vec<SkimmedRecord>>, ProducerFailure> {
        let keep =
            |all: &mut BTreeMap<u32, Vec<SkimmedRecord>>, lane: i32, mut found: Found, info| {
                if let Body::Part(part) = &mut found.envelope.body {
                    (part.changes, part.fragment) = (Vec::new(), None);
                }
                all.entry(lane.unsigned_abs())
                    .or_default()
                    .push(SkimmedRecord { found, info });
            };
        let ranges = ranges
            .iter()
            .map(|(lane, range)| (lane.cast_signed(), range.clone()))
            .collect();
        self.read(ranges, BTreeMap::new(), keep).await
    }

    pub(super) async fn read<S: Send + 'static>(
        &self,
        ranges: BTreeMap<i32, Range<i64>>,
        gathered: S,
        each: impl Fn(&mut S, i32, Found, Option<LaneInfo>) + Send + 'static,
    ) -> Result<S, ProducerFailure> {
        self.read_records(ranges, gathered, move |gathered, record| {
            if let Some((found, info)) = decode(record) {
                each(gathered, record.partition(), found, info);
            }
        })
        .await
    }

    /// Like [`Self::read`], without decoding the records.
    pub(super) async fn read_records<S: Send + 'static>(
        &self,
        mut ranges: BTreeMap<i32, Range<i64>>,
        mut gathered: S,
        each: impl Fn(&mut S, &BorrowedMessage<'_>) + Send + 'static,
    ) -> Result<S, ProducerFailure> {
        ranges.retain(|_, range| range.start < range.end);
        if ranges.is_empty() {
            return Ok(gathered);
        }
        let mut reader = RangeReader::new(Arc::clone(&self.consumer), &self.topic, self.patience);
        let (reading, cancel) = (Arc::clone(&self.reading), CancellationToken::new());
        let _guard = cancel.clone().drop_guard();
        self.blocking(move |_| {
            // One that nobody waits for any more ends soon, and takes its assignment away.
            let _alone = reading.lock().unwrap_or_else(PoisonError::into_inner);
            reader.read_lanes(ranges, &cancel, |record| each(&mut gathered, record))?;
            Ok(gathered)
        })
        .await?
    }

    /// Ends the client's threads elsewhere than on the runtime's own; one that does not end soon is
    /// left to itself.
    pub(crate) async fn close(self) {
        let ending = tokio::task::spawn_blocking(move || drop(self));
        if let Ok(Err(error)) = tokio::time::timeout(CLOSE_TIMEOUT, ending).await {
            tracing::error!(
                event = "kafka_client_not_closed",
                "Kafka client could not be closed: {error}"
            );
        }
    }

    /// Runs a call of librdkafka that blocks.
    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Probe) -> T + Send + 'static,
    ) -> Result<T, ProducerFailure> {
        let consumer = Arc::clone(&self.consumer);
        let result = tokio::task::spawn_blocking(move || call(&consumer)).await;
        result.map_err(|error| {
            ProducerFailure::Definite(Stop::new(
                StopKind::Internal,
                format!("could not read the topic: {error}"),
            ))
        })
    }
}

fn written_at(message: &BorrowedMessage<'_>) -> Option<SystemTime> {
    let since_epoch_ms = u64::try_from(message.timestamp().to_millis()?).ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_millis(since_epoch_ms))
}

pub(super) fn decode(message: &BorrowedMessage<'_>) -> Option<(Found, Option<LaneInfo>)> {
    let (schema_id, datum) = frame::split(message.payload()?).ok()?;
    let (envelope, info) = envelope::decode_with_lanes(&Bytes::copy_from_slice(datum)).ok()?;
    let found = Found {
        offset: message.offset(),
        key: message
            .key()
            .and_then(|key| String::from_utf8(key.to_vec()).ok()),
        written_at: written_at(message),
        schema_id,
        envelope,
    };
    Some((found, info))
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;

    use super::*;

    /// Its only replica's broker starts again, say, while others answer.
    #[tokio::test]
    async fn a_lane_without_a_leader_is_no_missing_topic() {
        let cluster = MockCluster::new(2).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        cluster.partition_leader("t", 0, None).unwrap();
        let servers = ("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
        let mut kafka = TopicConfig {
            properties: BTreeMap::from([servers]),
            topic: "t".to_owned(),
            lane: 0,
            partitions: 1,
            replication_factor: 1,
            retention_ms: -1,
            ..Default::default()
        };
        let patience = Duration::from_secs(2);
        let stop = inspect_within(&kafka, patience).await.unwrap_err();
        assert_eq!(stop.kind, StopKind::KafkaUnreachable, "{stop}");
        kafka.lane = 1;
        let stop = inspect_within(&kafka, patience).await.unwrap_err();
        assert_eq!(stop.kind, StopKind::TopicMissing, "{stop}");
    }
}

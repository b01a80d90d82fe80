//! The lane read by offset: a range of it, or its newest record.
//!
//! Owns a librdkafka consumer that joins no group and commits nothing. Does not judge what the
//! records say (`tail`, and `pipeline` at a jump of offsets).
//!
//! Records are read as they stand, uncommitted ones of a foreign transactional producer too: an
//! open transaction must not keep us waiting, and seeing one claim too many does no harm. Bytes
//! that are no envelope are passed over: the reader of the log stops by name at those that have a
//! stream's key, the writer only needs its own.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{Offset, TopicPartitionList};
use walbraid_kafka::client::{self, Probe};
use walbraid_kafka::topic::watermarks;
use walbraid_schemas::{Body, Envelope, Lsn, Stop, StopKind, envelope, frame, headers};

use crate::config::Kafka;
use crate::error::{self, Failure};
use crate::log::owner::Sample;
use crate::log::properties;
use crate::log::publish::CLOSE_TIMEOUT;

/// Without a record for so long, the read of a producer has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a question about the topic waits.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

/// How many records are looked at for the newest one of ours: few, as they may be large; then more,
/// and many where somebody else wrote into the topic.
const NEWEST_RECORDS: [i64; 3] = [4, 256, 65_536];

/// How many of the oldest records help to decide whose lane it is.
const OLDEST_RECORDS: i64 = 8;

/// Reads one lane.
pub(crate) struct LaneReader {
    consumer: Arc<Probe>,
    topic: String,
    lane: i32,
    patience: Duration,
    /// Held by who reads: there is one assignment.
    reading: Arc<Mutex<()>>,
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
    /// The schema's id in the registry.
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
pub async fn inspect(kafka: &Kafka) -> Result<LaneEnd, Stop> {
    inspect_within(kafka, READ_TIMEOUT).await
}

/// Looks at the end of the lane; Kafka has so long for each answer.
pub async fn inspect_within(kafka: &Kafka, patience: Duration) -> Result<LaneEnd, Stop> {
    let mut reader = LaneReader::new(kafka).map_err(error::once)?;
    reader.patience = patience;
    let end = reader.end().await.map_err(error::once);
    reader.close().await;
    end
}

impl LaneReader {
    pub(crate) fn new(kafka: &Kafka) -> Result<LaneReader, Failure> {
        Ok(LaneReader {
            consumer: properties::probe(kafka)?,
            topic: kafka.topic.clone(),
            lane: kafka.lane,
            patience: READ_TIMEOUT,
            reading: Arc::default(),
        })
    }

    /// Whether Kafka knows the topic; fails when it does not answer. The client is not polled for
    /// the reason: a caller that lost interest may be reading with it by then.
    pub(crate) async fn is_there(&self) -> Result<bool, Failure> {
        let topic = self.topic.clone();
        self.blocking(move |consumer, _| {
            let metadata = consumer
                .fetch_metadata(Some(&topic), QUESTION_TIMEOUT)
                .map_err(|error| error::kafka_call(&error, &topic))?;
            let found = metadata.topics().iter().find(|one| one.name() == topic);
            Ok(found.is_some_and(|one| !one.partitions().is_empty()))
        })
        .await?
    }

    /// The offsets that the lane holds.
    pub(crate) async fn offsets(&self) -> Result<Range<i64>, Failure> {
        let (topic, lane, patience) = (self.topic.clone(), self.lane, self.patience);
        let (low, high) = self
            .blocking(move |consumer, _| {
                client::request(consumer, &topic, |consumer| {
                    watermarks(consumer, &topic, lane, patience)
                })
            })
            .await??;
        Ok(low..high)
    }

    /// Where the lane begins and ends, and its newest record.
    pub(crate) async fn end(&self) -> Result<LaneEnd, Failure> {
        self.end_of(None).await
    }

    /// Like [`LaneReader::end`], preferring the records of `stream`. Only the records of the
    /// incarnation that owns the lane are considered.
    pub(crate) async fn end_of(&self, stream: Option<&str>) -> Result<LaneEnd, Failure> {
        let offsets = self.offsets().await?;
        let last = |records: i64| offsets.start.max(offsets.end - records)..offsets.end;
        let keep = |all: &mut Vec<Found>, found| all.push(found);
        let window = last(NEWEST_RECORDS[0]);
        let newest = self.fold(window.clone(), Vec::new(), keep).await?;
        let mut sample = Sample::new(stream);
        let add = |sample: &mut Sample, found: &Found| {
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
        if end.published_lsn.is_none() {
            end = self.fold(last(NEWEST_RECORDS[1]), end, see).await?;
        }
        if end.newest.is_none() {
            end = self.fold(last(NEWEST_RECORDS[2]), end, see).await?;
        }
        Ok(end)
    }

    /// Gives each envelope of a range to `each`, in order, and returns what was gathered. The range
    /// must lie within the lane.
    pub(crate) async fn fold<S: Send + 'static>(
        &self,
        range: Range<i64>,
        gathered: S,
        each: impl Fn(&mut S, Found) + Send + 'static,
    ) -> Result<S, Failure> {
        if range.is_empty() {
            return Ok(gathered);
        }
        let (topic, lane, patience) = (self.topic.clone(), self.lane, self.patience);
        let reading = Arc::clone(&self.reading);
        self.blocking(move |consumer, cancelled| {
            // One that nobody waits for any more ends soon, and takes its assignment away.
            let _alone = reading.lock().unwrap_or_else(PoisonError::into_inner);
            let read = Read {
                consumer,
                cancelled,
                topic: &topic,
                lane,
                range,
                patience,
            };
            read.run(gathered, each)
        })
        .await?
    }

    /// Ends the client's threads elsewhere than on the runtime's own; one that does not end soon is
    /// left to itself.
    pub(crate) async fn close(self) {
        let ending = tokio::task::spawn_blocking(move || drop(self));
        if let Ok(Err(error)) = tokio::time::timeout(CLOSE_TIMEOUT, ending).await {
            tracing::error!("Kafka client could not be closed: {error}");
        }
    }

    /// Runs a call of librdkafka that blocks; it ends soon after the caller lost interest.
    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Probe, &AtomicBool) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let cancelled = Arc::new(AtomicBool::new(false));
        let guard = CancelOnDrop(Arc::clone(&cancelled));
        let consumer = Arc::clone(&self.consumer);
        let result = tokio::task::spawn_blocking(move || call(&consumer, &cancelled)).await;
        drop(guard);
        result.map_err(|error| {
            Failure::Definite(Stop::new(
                StopKind::Internal,
                format!("could not read the topic: {error}"),
            ))
        })
    }
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Read<'a> {
    consumer: &'a Probe,
    cancelled: &'a AtomicBool,
    topic: &'a str,
    lane: i32,
    range: Range<i64>,
    patience: Duration,
}

impl Read<'_> {
    fn run<S>(self, mut gathered: S, each: impl Fn(&mut S, Found)) -> Result<S, Failure> {
        let failed = |error: KafkaError| error::kafka_call(&error, self.topic);
        let mut assignment = TopicPartitionList::new();
        assignment
            .add_partition_offset(self.topic, self.lane, Offset::Offset(self.range.start))
            .map_err(failed)?;
        self.consumer.assign(&assignment).map_err(failed)?;
        let result = self.records(&mut gathered, each);
        self.consumer.unassign().map_err(failed)?;
        result.map(|()| gathered)
    }

    fn records<S>(&self, gathered: &mut S, each: impl Fn(&mut S, Found)) -> Result<(), Failure> {
        let mut heard = Instant::now();
        while !self.cancelled.load(Ordering::Relaxed) {
            match self.consumer.poll(POLL) {
                Some(Ok(message)) => {
                    heard = Instant::now();
                    let offset = message.offset();
                    envelope::Version::of_header(version_header(&message), offset)?;
                    if self.range.contains(&offset)
                        && let Some((schema_id, envelope)) = message.payload().and_then(envelope_of)
                    {
                        let key = message
                            .key()
                            .and_then(|key| String::from_utf8(key.to_vec()).ok());
                        each(
                            gathered,
                            Found {
                                offset,
                                key,
                                written_at: written_at(&message),
                                schema_id,
                                envelope,
                            },
                        );
                    }
                    if offset + 1 >= self.range.end {
                        return Ok(());
                    }
                }
                Some(Err(KafkaError::PartitionEOF(_))) => return Ok(()),
                Some(Err(error)) => self.bearable(error)?,
                None => {}
            }
            if heard.elapsed() > self.patience {
                let code = RDKafkaErrorCode::OperationTimedOut;
                let reason = format!("no record within {} s", self.patience.as_secs_f64());
                return Err(error::kafka(code, &reason, self.topic));
            }
        }
        Err(Failure::Shutdown)
    }

    /// Errors that the client mends by itself, or that do not matter without a group.
    fn bearable(&self, error: KafkaError) -> Result<(), Failure> {
        match error.rdkafka_error_code() {
            Some(
                RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::AllBrokersDown
                | RDKafkaErrorCode::GroupAuthorizationFailed
                | RDKafkaErrorCode::Resolve
                | RDKafkaErrorCode::SSL
                | RDKafkaErrorCode::Authentication
                | RDKafkaErrorCode::OperationTimedOut
                | RDKafkaErrorCode::PollExceeded,
            ) => Ok(()),
            _ => Err(error::kafka_call(&error, self.topic)),
        }
    }
}

fn version_header<'a>(message: &'a BorrowedMessage<'_>) -> Option<&'a [u8]> {
    message.key().filter(|key| headers::is_key(key))?;
    let mut all = message.headers()?.iter();
    all.find(|header| header.key == headers::VERSION)?.value
}

fn written_at(message: &BorrowedMessage<'_>) -> Option<SystemTime> {
    let since_epoch_ms = u64::try_from(message.timestamp().to_millis()?).ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_millis(since_epoch_ms))
}

fn envelope_of(payload: &[u8]) -> Option<(i32, Envelope)> {
    let (schema_id, datum) = frame::split(payload).ok()?;
    let envelope = envelope::decode(&Bytes::copy_from_slice(datum)).ok()?;
    Some((schema_id, envelope))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rdkafka::mocking::MockCluster;

    use super::*;

    /// Its only replica's broker starts again, say, while others answer.
    #[tokio::test]
    async fn a_lane_without_a_leader_is_no_missing_topic() {
        let cluster = MockCluster::new(2).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        cluster.partition_leader("t", 0, None).unwrap();
        let servers = ("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
        let mut kafka = Kafka {
            properties: BTreeMap::from([servers]),
            topic: "t".to_owned(),
            lane: 0,
            partitions: 1,
            replication_factor: 1,
            retention_ms: -1,
        };
        let patience = Duration::from_secs(2);
        let stop = inspect_within(&kafka, patience).await.unwrap_err();
        assert_eq!(stop.kind, StopKind::KafkaUnreachable, "{stop}");
        kafka.lane = 1;
        let stop = inspect_within(&kafka, patience).await.unwrap_err();
        assert_eq!(stop.kind, StopKind::TopicMissing, "{stop}");
    }
}

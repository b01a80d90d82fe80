//! Reads the lanes of a bundle with one client, and merges them into one chain.
//!
//! Each partition has its own bounded queue in librdkafka. A lane that is ahead is not polled, so
//! its queue fills and its fetches stop while the other lanes catch up.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client;
use walbraid_kafka::topic::watermarks;
use walbraid_schemas::chain::{self, Position};
use walbraid_schemas::envelope::{self, DecodeError};
use walbraid_schemas::lanes::LaneInfo;
use walbraid_schemas::merge::{Merge, Refused};
use walbraid_schemas::{Body, Envelope, LinkKind, Lsn, Stop, StopKind, frame};

use super::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, BATCHES_MAX, Batch, HEARTBEAT_BYTES_MAX, PIECE_MS, POLL_MS,
    Reader, Record, RecordSource, Run, inventory_chunk, run,
};
use crate::error::Failure;
use crate::log::client::{Clients, ReaderContext};
use crate::log::filter::StreamRecordFilter;
use crate::log::lane_progress::LaneProgressMap;
use crate::log::seek::{SeekFallback, Start};
use crate::log::{locate, topic};

/// How many lanes are searched at a time. Each search has its own client.
const SEEKS_MAX: usize = 8;

/// Fewer heartbeats than this are read instead of skipped.
const SKIP_RECORDS_MIN: i64 = 512;

const TIMEOUT: Duration = Duration::from_millis(PIECE_MS);

/// The payload of a record that the merge created. Its envelope is in [`Decoded`].
const EMPTY_FRAME: &[u8] = &[0; frame::HEADER_BYTES];

/// Ends reading like an error, so that the engine first applies what precedes it. The epoch then
/// restarts with a new merge instead of stopping.
pub(crate) fn reload() -> Stop {
    Stop::new(StopKind::Internal, "the lanes must be merged again")
}

/// The envelopes of a merged batch. They replace those in the payloads.
#[derive(Default)]
pub(crate) struct Decoded {
    first_offset: i64,
    envelopes: Vec<Envelope>,
}

impl Decoded {
    /// The envelope of a record. Fails with [`reload`] if a reader of a single partition has met a
    /// record of several lanes. Stored records have a negative offset.
    pub(crate) fn envelope(
        &self,
        offset: i64,
        datum: &Bytes,
    ) -> Result<Result<Envelope, DecodeError>, Failure> {
        let index = usize::try_from(offset - self.first_offset).ok();
        if let Some(envelope) = index.and_then(|index| self.envelopes.get(index)) {
            return Ok(Ok(envelope.clone()));
        }
        match envelope::decode_with_lanes(datum) {
            Ok((_, Some(_))) if offset >= 0 => Err(Failure::Definite(reload())),
            decoded => Ok(decoded.map(|(envelope, _)| envelope)),
        }
    }
}

/// Where reading a lane starts.
#[derive(Clone, Copy)]
pub(crate) struct LaneStart {
    pub(crate) partition: i32,
    pub(crate) position: Position,
    pub(crate) start: Start,
    /// Heartbeats were skipped as if they had expired, so an error calls for reading them.
    has_skipped: bool,
    /// An earlier epoch found no link between the position and this LSN.
    quiet_until: Lsn,
}

impl Reader {
    /// A client for these lanes.
    pub(crate) fn open_merged(
        clients: &Clients,
        topic: &str,
        lanes: &[u32],
    ) -> Result<Self, Failure> {
        let config = clients.merged_reader(lanes.len());
        Ok(Self {
            consumer: client::create(&config, ReaderContext::running())?,
            clients: clients.clone(),
            topic: topic.to_owned(),
            partition: lanes.first().map_or(0, |lane| lane.cast_signed()),
        })
    }

    /// Finds where to start each lane of the ledger. `hints` are partitions and their offsets.
    pub(crate) async fn seek_merged(
        &self,
        ledger: &LaneProgressMap,
        hints: &[(i32, i64)],
    ) -> Result<Vec<LaneStart>, Failure> {
        let mut seeks = Vec::new();
        for lane in ledger.lanes() {
            let (partition, position) = (lane.number.cast_signed(), lane.position);
            let hint = hints.iter().find(|one| one.0 == partition).map(|one| one.1);
            let reader = Self {
                consumer: Arc::clone(&self.consumer),
                clients: self.clients.clone(),
                topic: self.topic.clone(),
                partition,
            };
            let quiet_until = lane.quiet_until;
            seeks.push(reader.seek_lane(position, quiet_until, hint));
        }
        stream::iter(seeks).buffered(SEEKS_MAX).try_collect().await
    }

    async fn seek_lane(
        self,
        position: Position,
        quiet_until: Lsn,
        hint: Option<i64>,
    ) -> Result<LaneStart, Failure> {
        let (beginning, end) = self.ends_of(&position).await?;
        let search = self.with_looker(end, move |looker| {
            let look = |offset| looker.look(position.incarnation, offset);
            let start = locate::locate(&position, beginning..end, hint, look)?;
            let rest = start.offset + SKIP_RECORDS_MIN..end;
            let skipped = locate::last_idle_heartbeat(&position, quiet_until, rest, look)?;
            Ok(LaneStart {
                partition: looker.partition,
                position,
                start: skipped.map_or(start, |offset| Start {
                    offset,
                    is_beginning: true,
                }),
                has_skipped: skipped.is_some(),
                quiet_until,
            })
        });
        let found = search.await?;
        if found.has_skipped {
            let (lane, offset) = (self.partition, found.start.offset);
            tracing::info!(lane, offset, "skipping the heartbeats of an idle lane");
        }
        Ok(found)
    }

    /// Starts the thread that merges. `lane_count` is the number of lanes that the subscriber has.
    pub(crate) fn start_merged(
        &self,
        starts: Vec<LaneStart>,
        ledger: LaneProgressMap,
        lane_count: u32,
    ) -> Run {
        let (sender, batches) = mpsc::channel(BATCHES_MAX);
        let (chunk_sender, chunks) = mpsc::unbounded_channel();
        let (decoded_sender, decoded) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let mut merger = MergeSource {
            consumer: Arc::clone(&self.consumer),
            topic: self.topic.clone(),
            lane_count,
            merge: Merge::new(starts.iter().map(|one| (one.position, place(one.start)))),
            inputs: Vec::new(),
            ledger,
            chunks: chunk_sender,
            decoded: decoded_sender,
            polled: 0,
            stop: None,
        };
        let (consumer, stopped) = (Arc::clone(&self.consumer), stop.clone());
        let (topic, partition) = (self.topic.clone(), self.partition);
        let thread = tokio::task::spawn_blocking(move || {
            let ask = || watermarks(&consumer, &topic, partition, TIMEOUT);
            match merger.assign(&starts) {
                Ok(()) => run(&consumer, &stopped, &sender, &mut merger, ask),
                Err(error) => drop(sender.blocking_send(Batch::Trouble(error.into()))),
            }
            // An error only means that nothing is assigned.
            let _ = consumer.unassign();
        });
        Run {
            batches,
            chunks,
            decoded: Some(decoded),
            stop,
            thread,
        }
    }
}

impl Run {
    /// The envelopes of the batch that was just received, if it is a merged one.
    pub(crate) fn decoded(&mut self, batch: &Batch) -> Decoded {
        match (&mut self.decoded, batch) {
            (Some(decoded), Batch::Records(_)) => decoded.try_recv().unwrap_or_default(),
            _ => Decoded::default(),
        }
    }
}

fn place(start: Start) -> chain::Start {
    match start.is_beginning {
        true => chain::Start::LogStart,
        false => chain::Start::Offset,
    }
}

/// The commit LSN of a part, unless it holds only logical messages, which a producer may omit.
fn commit_with_rows(envelope: &Envelope) -> Option<Lsn> {
    let Body::Part(part) = &envelope.body else {
        return None;
    };
    (part.kind != LinkKind::Transaction || !part.tables.is_empty()).then_some(part.commit_lsn)
}

/// A link lies in WAL that heartbeats of the same timeline reported as empty. A single lane can
/// take those heartbeats back, but other lanes may have relied on them and overtaken the link.
fn restored(commit_lsn: Lsn) -> Stop {
    let message = format!("the transaction at {commit_lsn} is in WAL that was reported as empty");
    Stop::new(StopKind::ChainBreak, message)
        .detail(
            "The publisher was restored without a new timeline, so the order between lanes \
             cannot be kept.",
        )
        .hint("Run \"walbraid resync --all\".")
}

struct MergedLane {
    lane: LaneStart,
    queue: PartitionQueue<ReaderContext>,
    filter: StreamRecordFilter,
    fallback: SeekFallback,
    must_seek_back: bool,
}

struct MergeSource {
    consumer: Arc<BaseConsumer<ReaderContext>>,
    topic: String,
    lane_count: u32,
    merge: Merge<(Bytes, Option<LaneInfo>)>,
    inputs: Vec<MergedLane>,
    ledger: LaneProgressMap,
    chunks: mpsc::UnboundedSender<Vec<u8>>,
    decoded: mpsc::UnboundedSender<Decoded>,
    /// Records taken from librdkafka so far.
    polled: u64,
    stop: Option<Stop>,
}

impl RecordSource for MergeSource {
    fn poll(&mut self) -> (Vec<Record>, Option<KafkaError>) {
        let (mut records, mut envelopes, polled) = (Vec::new(), Vec::new(), self.polled);
        let trouble = self.fill(&mut records, &mut envelopes).err();
        match records.first() {
            Some(first) => drop(self.decoded.send(Decoded {
                first_offset: first.offset,
                envelopes,
            })),
            None if self.polled == polled && trouble.is_none() => {
                std::thread::park_timeout(Duration::from_millis(POLL_MS));
            }
            None => {}
        }
        (records, trouble)
    }

    fn error(&mut self) -> Option<Stop> {
        self.stop.take().or_else(|| {
            self.inputs.iter_mut().find_map(|input| {
                let partition = input.lane.partition;
                let ends = || watermarks(&self.consumer, &self.topic, partition, TIMEOUT).ok();
                input.filter.error(ends)
            })
        })
    }
}

impl MergeSource {
    /// The queues are split off before fetching starts, so no record reaches the main queue.
    fn assign(&mut self, starts: &[LaneStart]) -> KafkaResult<()> {
        let mut list = TopicPartitionList::new();
        for &lane in starts {
            let queue = self
                .consumer
                .split_partition_queue(&self.topic, lane.partition);
            let missing = || KafkaError::Subscription(format!("no partition {}", lane.partition));
            let mut queue = queue.ok_or_else(missing)?;
            let thread = std::thread::current();
            queue.set_nonempty_callback(move || thread.unpark());
            let offset = lane.start.offset;
            list.add_partition_offset(&self.topic, lane.partition, Offset::Offset(offset))?;
            self.inputs.push(MergedLane {
                lane,
                queue,
                filter: StreamRecordFilter::new(Some(lane.position.incarnation), offset),
                fallback: SeekFallback::default(),
                must_seek_back: false,
            });
        }
        self.consumer.assign(&list)
    }

    /// Appends the records that can leave the merge now, up to the size of a batch.
    fn fill(
        &mut self,
        records: &mut Vec<Record>,
        envelopes: &mut Vec<Envelope>,
    ) -> KafkaResult<()> {
        self.consumer.poll(Duration::ZERO).transpose()?;
        for input in 0..self.inputs.len() {
            self.feed(input)?;
        }
        let mut bytes = 0;
        while self.stop.is_none()
            && records.len() < BATCH_RECORDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(merged) = self.merge.pop()
        {
            let (offset, mut payload) = (merged.offset, Bytes::from_static(EMPTY_FRAME));
            let mut emptied = None;
            if let (Some(mut source), Body::Part(part)) = (merged.source, &merged.envelope.body) {
                let info = source.tag.1.take();
                self.ledger.read(offset, part, &source, info);
                (payload, emptied) = (source.tag.0, Some(source.input));
            }
            bytes += payload.len();
            records.push(Record { offset, payload });
            envelopes.push(merged.envelope);
            if let Some(input) = emptied {
                self.feed(input)?;
            }
        }
        Ok(())
    }

    /// Offers an input's fetched records to the merge until it keeps one.
    fn feed(&mut self, number: usize) -> KafkaResult<()> {
        for _ in 0..BATCH_RECORDS_MAX {
            if self.inputs[number].must_seek_back {
                self.seek_back(number)?;
            }
            if self.stop.is_some() || !self.merge.wants(number) {
                break;
            }
            let (offset, payload) = {
                let MergedLane { queue, filter, .. } = &mut self.inputs[number];
                let Some(message) = queue.poll(Duration::ZERO).transpose()? else {
                    break;
                };
                self.polled += 1;
                if !filter.is_own(&message) {
                    let context = self.consumer.context();
                    context.passes_over(&self.topic, message.offset());
                    continue;
                }
                if !filter.is_supported(&message) {
                    self.stop = filter.error(|| None);
                    break;
                }
                let payload = Bytes::copy_from_slice(message.payload().unwrap_or_default());
                if payload.len() <= HEARTBEAT_BYTES_MAX
                    && let Some(chunk) = inventory_chunk(&message)
                {
                    let _ = self.chunks.send(chunk.to_vec());
                    self.merge.repeat_heartbeat();
                }
                (message.offset(), payload)
            };
            match self.offer(number, offset, payload) {
                Ok(()) => {}
                Err(Refused::SeekBack) => self.inputs[number].must_seek_back = true,
                Err(Refused::Reordered) => self.stop = Some(reload()),
                Err(Refused::Stop(_)) if self.inputs[number].lane.has_skipped => {
                    self.inputs[number].must_seek_back = true;
                }
                Err(Refused::Stop(stop)) => self.fail(number, stop),
            }
        }
        Ok(())
    }

    fn offer(&mut self, number: usize, offset: i64, payload: Bytes) -> Result<(), Refused> {
        let refused = |kind, what: &str| {
            Stop::new(
                kind,
                format!("record {offset} of topic \"{}\" {what}", self.topic),
            )
        };
        let undecodable = |error: &dyn std::fmt::Display| {
            let stop = refused(StopKind::Undecodable, "cannot be decoded");
            Refused::Stop(stop.detail(format!("{error}.")))
        };
        let (_, datum) = frame::split(&payload).map_err(|error| undecodable(&error))?;
        let decoded = envelope::decode_with_lanes(&payload.slice_ref(datum));
        let (envelope, info) = decoded.map_err(|error| undecodable(&error))?;
        let lane = info.as_ref().map_or(0, |info| info.lane);
        if lane.cast_signed() != self.inputs[number].lane.partition {
            let stop = refused(StopKind::TopicMismatch, &format!("belongs to lane {lane}"));
            let hint = "A mirror of the topic must keep each record in its partition.";
            return Err(Refused::Stop(stop.hint(hint)));
        }
        let layout = info.as_ref().map(|info| info.layout);
        let previous = info.as_ref().map(|info| info.wal_previous_lsn);
        let commit_lsn = layout.and(commit_with_rows(&envelope));
        let start = &self.inputs[number].lane;
        let quiet = start.position.end_lsn..start.quiet_until;
        if start.has_skipped && commit_lsn.is_some_and(|lsn| quiet.contains(&lsn)) {
            // Only the skipped heartbeats show whether the timeline has changed.
            return Err(Refused::SeekBack);
        }
        let before = self.merge.read_until(number);
        self.merge
            .offer(number, offset, envelope, previous, (payload, info))?;
        let is_accepted = !self.merge.wants(number) || self.merge.read_until(number) != before;
        if let Some(lsn) = commit_lsn.filter(|lsn| *lsn < before && !self.merge.wants(number)) {
            self.fail(number, restored(lsn));
        } else if let Some(layout) = layout.filter(|one| is_accepted && one.lanes > self.lane_count)
        {
            self.ledger.widen(layout);
            self.stop = Some(reload());
        }
        Ok(())
    }

    /// Continues an input at an earlier offset. After an error, the next call tries again.
    fn seek_back(&mut self, number: usize) -> KafkaResult<()> {
        let input = &mut self.inputs[number];
        let (partition, position) = (input.lane.partition, input.lane.position);
        let (beginning, end) = watermarks(&self.consumer, &self.topic, partition, TIMEOUT)?;
        // In a mirror, the claim number can lie past the last offset.
        let claim = Some(position.claim_offset).filter(|claim| *claim < end);
        let mut fallback = input.fallback;
        let Some(start) = fallback.next(claim.unwrap_or(beginning), beginning) else {
            self.fail(number, topic::truncated(position.end_lsn));
            return Ok(());
        };
        let offset = Offset::Offset(start.offset);
        self.consumer
            .seek(&self.topic, partition, offset, TIMEOUT)?;
        input.filter = StreamRecordFilter::new(Some(position.incarnation), start.offset);
        (input.fallback, input.must_seek_back) = (fallback, false);
        input.lane.has_skipped = false;
        self.merge.restart(number, place(start));
        Ok(())
    }

    fn fail(&mut self, number: usize, mut stop: Stop) {
        stop.message = format!(
            "lane {}: {}",
            self.inputs[number].lane.partition, stop.message
        );
        self.stop = Some(stop);
    }
}

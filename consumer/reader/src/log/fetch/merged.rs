//! Reads the lanes of a bundle with one client, and merges them into one chain.
//!
//! Each partition has its own bounded queue in librdkafka. A lane that is ahead is not polled, so
//! its queue fills and its fetches stop while the other lanes catch up. The same happens to every
//! lane while the release rule holds a link back.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rdkafka::consumer::Consumer;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use walbraid_kafka::client;
use walbraid_kafka::topic::watermarks;
use walbraid_schemas::chain::Position;
use walbraid_schemas::chain::merge::{Merge, Refused};
use walbraid_schemas::envelope::lanes::{LaneInfo, Layout};
use walbraid_schemas::envelope::schema_copy::PartPosition;
use walbraid_schemas::{Body, Envelope, LinkKind, Lsn, Stop, StopKind};

use super::switch::ClientSwitch;
use super::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Fetch, PIECE_MS, POLL_MS, Reader, ReaderClient,
    RecordSource, run,
};
use crate::error::Failure;
use crate::log::client::{Clients, ReaderContext};
use crate::log::filter::StreamRecordFilter;
use crate::log::lane_progress::LaneProgressMap;
use crate::log::record::{FetchedBatch, FetchedRecord, undecodable};
use crate::log::release::{ReadingEnd, ReleaseGate, ReleaseRule};
use crate::log::seek::{SeekFallback, Start};
use crate::log::{locate, topic};

/// How many lanes are searched at a time. Each search has its own client.
const SEEKS_MAX: usize = 8;

/// Fewer heartbeats than this are read instead of skipped.
const SKIP_RECORDS_MIN: i64 = 512;

/// A lane keeps this many pieces of copies for its next part, and those of one more heartbeat.
const SCHEMA_HEADERS_MAX: usize = 256;

const TIMEOUT: Duration = Duration::from_millis(PIECE_MS);

/// Where reading a lane starts.
#[derive(Clone, Copy)]
pub struct LaneStart {
    pub partition: i32,
    pub position: Position,
    pub start: Start,
    /// Heartbeats were skipped as if they had expired, so an error calls for reading them.
    has_skipped: bool,
    /// An earlier epoch found no link between the position and this LSN.
    quiet_until: Lsn,
    /// The partition's end when the start was found.
    end_offset: i64,
}

impl LaneStart {
    /// Whether the record at `offset` follows expired ones that may have had an unread layout. The
    /// lanes that this added would be older than `layout` says, and may have lost links.
    fn may_have_missed_layout(&self, offset: i64, layout: Layout) -> bool {
        let follows_expired = self.start.is_beginning && offset == self.start.offset && offset > 0;
        follows_expired && layout.follows_a_change() && layout.since_lsn > self.quiet_until
    }
}

impl Reader {
    /// A client for these lanes.
    pub fn open_merged(clients: &Clients, topic: &str, lanes: &[u32]) -> Result<Self, Failure> {
        let config = clients.merged_reader(lanes.len());
        Ok(Self {
            consumer: client::create(&config, ReaderContext::running())?,
            clients: clients.clone(),
            topic: topic.to_owned(),
            partition: lanes.first().map_or(0, |lane| lane.cast_signed()),
        })
    }

    /// Finds where to start each lane of the ledger. `hints` are partitions and their offsets.
    pub async fn seek_merged(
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
        let looker = self.connect_looker()?;
        let (beginning, end) = self.ends_of(&position).await?;
        let search = self.with_looker(looker, end, move |looker| {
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
                end_offset: end,
            })
        });
        let found = search.await?;
        if found.has_skipped {
            let (lane, offset) = (self.partition, found.start.offset);
            tracing::info!(
                event = "heartbeats_skipped",
                lane,
                offset,
                "skipping the heartbeats of an idle lane"
            );
        }
        Ok(found)
    }

    /// Starts the thread that merges. `lane_count` is the number of lanes that the subscriber has.
    pub fn fetch_merged(
        &self,
        starts: Vec<LaneStart>,
        ledger: LaneProgressMap,
        lane_count: u32,
        rule: ReleaseRule,
    ) -> Fetch {
        let mut source = MergeSource {
            consumer: Arc::clone(&self.consumer),
            topic: self.topic.clone(),
            lane_count,
            merge: Merge::new(
                starts
                    .iter()
                    .map(|one| (one.position, one.start.in_chain())),
            ),
            inputs: Vec::new(),
            ledger,
            gate: ReleaseGate::new(rule),
            polled: 0,
            end: None,
        };
        source.merge.assume_complete(rule.complete_lsn);
        let switch = ClientSwitch::new(self, starts.len());
        Fetch::spawn(move |sender, stop| match source.start(&starts) {
            Ok(()) => run(source, switch, stop, sender),
            Err(error) => drop(sender.blocking_send(FetchedBatch::Trouble(error.into()))),
        })
    }
}

/// The commit LSN of a part, unless it holds only logical messages, which a producer may omit.
fn commit_with_rows(envelope: &Envelope) -> Option<Lsn> {
    let Body::Part(part) = &envelope.body else {
        return None;
    };
    let may_be_omitted = matches!(part.kind, LinkKind::Transaction | LinkKind::Message);
    (!may_be_omitted || !part.tables.is_empty()).then_some(part.commit_lsn)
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
    /// The copies of absorbed heartbeats, which leave the merge with the next part.
    schema_headers: Vec<(String, Vec<u8>)>,
}

/// The fields of a part's [`FetchedRecord`] that wait in the merge with its envelope.
struct PartFields {
    position: Option<PartPosition>,
    payload: Bytes,
    schema_id: Option<i32>,
    lane_info: Option<LaneInfo>,
    schema_headers: Vec<(String, Vec<u8>)>,
}

struct MergeSource {
    consumer: ReaderClient,
    topic: String,
    lane_count: u32,
    merge: Merge<PartFields>,
    inputs: Vec<MergedLane>,
    ledger: LaneProgressMap,
    /// Also keeps the headers of the heartbeats that the merge has absorbed.
    gate: ReleaseGate,
    /// Records taken from librdkafka so far.
    polled: u64,
    /// The last batch, once reading cannot continue.
    end: Option<FetchedBatch>,
}

fn read_clock_us() -> i64 {
    let elapsed = UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX)
}

fn stopped(stop: Stop) -> FetchedBatch {
    FetchedBatch::Trouble(Failure::Definite(stop))
}

impl RecordSource for MergeSource {
    fn poll(&mut self) -> (Vec<FetchedRecord>, Option<KafkaError>) {
        let (mut records, polled) = (Vec::new(), self.polled);
        let trouble = self.fill(&mut records).err();
        if records.is_empty() && self.polled == polled && trouble.is_none() {
            std::thread::park_timeout(Duration::from_millis(POLL_MS));
        }
        (records, trouble)
    }

    fn end(&mut self) -> Option<FetchedBatch> {
        self.end.take().or_else(|| {
            self.inputs.iter_mut().find_map(|input| {
                let partition = input.lane.partition;
                let ends = || watermarks(&self.consumer, &self.topic, partition, TIMEOUT).ok();
                input.filter.error(ends).map(stopped)
            })
        })
    }

    fn client(&self) -> &ReaderClient {
        &self.consumer
    }

    fn is_behind(&self) -> bool {
        self.inputs.iter().enumerate().any(|(number, input)| {
            self.merge.wants(number)
                && client::cached_end_offset(&*self.consumer, &self.topic, input.lane.partition)
                    .is_some_and(|end| end > input.filter.next_offset())
        })
    }

    fn move_to(&mut self, client: ReaderClient) -> KafkaResult<()> {
        let next = |input: &MergedLane| (input.lane.partition, input.filter.next_offset());
        let queues = assign(&client, &self.topic, self.inputs.iter().map(next))?;
        for (input, queue) in self.inputs.iter_mut().zip(queues) {
            input.queue = queue;
        }
        // An error only means that nothing is assigned.
        let _ = std::mem::replace(&mut self.consumer, client).unassign();
        Ok(())
    }
}

/// Makes `client` fetch each partition from its offset, into a queue that wakes this thread. The
/// queues are split off before fetching starts, so no record reaches the main queue.
fn assign(
    client: &ReaderClient,
    topic: &str,
    offsets: impl Iterator<Item = (i32, i64)>,
) -> KafkaResult<Vec<PartitionQueue<ReaderContext>>> {
    let (mut list, mut queues) = (TopicPartitionList::new(), Vec::new());
    for (partition, offset) in offsets {
        let missing = || KafkaError::Subscription(format!("no partition {partition}"));
        let queue = client.split_partition_queue(topic, partition);
        let mut queue = queue.ok_or_else(missing)?;
        let thread = std::thread::current();
        queue.set_nonempty_callback(move || thread.unpark());
        list.add_partition_offset(topic, partition, Offset::Offset(offset))?;
        queues.push(queue);
    }
    client.assign(&list).map(|()| queues)
}

impl MergeSource {
    fn start(&mut self, starts: &[LaneStart]) -> KafkaResult<()> {
        let offsets = starts.iter().map(|one| (one.partition, one.start.offset));
        let queues = assign(&self.consumer, &self.topic, offsets)?;
        let input = |(&lane, queue): (&LaneStart, _)| MergedLane {
            lane,
            queue,
            filter: StreamRecordFilter::new(Some(lane.position.incarnation), lane.start.offset),
            fallback: SeekFallback::default(),
            must_seek_back: false,
            schema_headers: Vec::new(),
        };
        self.inputs = starts.iter().zip(queues).map(input).collect();
        Ok(())
    }

    /// Appends the records that can leave the merge now, up to the size of a batch.
    fn fill(&mut self, records: &mut Vec<FetchedRecord>) -> KafkaResult<()> {
        self.consumer.poll(Duration::ZERO).transpose()?;
        for input in 0..self.inputs.len() {
            self.feed(input)?;
        }
        self.gate.set_time(read_clock_us());
        let mut bytes = 0;
        while self.end.is_none() && records.len() < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_MAX {
            if self.gate.needs_heartbeat() {
                self.merge.repeat_heartbeat();
            }
            let Some(merged) = self.merge.pop_released(|part| self.gate.releases(part)) else {
                self.end = self.find_end().map(FetchedBatch::End);
                break;
            };
            let mut record = FetchedRecord::from_merge(merged.offset, merged.envelope);
            let emptied = merged.source.as_ref().map(|source| source.input);
            if let Some(source) = merged.source
                && let Ok(envelope) = &record.envelope
                && let Body::Part(part) = &envelope.body
            {
                self.ledger.read(record.offset, part, &source);
                PartFields {
                    position: record.position,
                    payload: record.payload,
                    schema_id: record.schema_id,
                    lane_info: record.lane_info,
                    schema_headers: record.schema_headers,
                } = source.tag;
            }
            if self.gate.pass_record(&mut record) {
                bytes += record.size_bytes();
                records.push(record);
            }
            if let Some(input) = emptied {
                self.feed(input)?;
            }
        }
        Ok(())
    }

    /// Why reading ends, if it does, given that nothing can leave the merge now.
    fn find_end(&self) -> Option<ReadingEnd> {
        let is_finished = |number| !self.merge.wants(number) || self.is_exhausted(number);
        if self.gate.is_at_limit() {
            return Some(ReadingEnd::Limit);
        }
        (self.gate.rule.ends_with_topic && (0..self.inputs.len()).all(is_finished))
            .then_some(ReadingEnd::Topic)
    }

    /// Whether the rule allows no further record of this input.
    fn is_exhausted(&self, number: usize) -> bool {
        let input = &self.inputs[number];
        self.gate.rule.ends_with_topic
            && !input.must_seek_back
            && input.filter.next_offset() >= input.lane.end_offset
    }

    /// Offers an input's fetched records to the merge until it keeps one.
    fn feed(&mut self, number: usize) -> KafkaResult<()> {
        for _ in 0..BATCH_RECORDS_MAX {
            if self.inputs[number].must_seek_back {
                self.seek_back(number)?;
            }
            // Only lane 0 has headers.
            let is_paused = self.inputs[number].lane.partition == 0 && !self.gate.has_room()
                || self.is_exhausted(number);
            if self.end.is_some() || !self.merge.wants(number) || is_paused {
                break;
            }
            let record = {
                let MergedLane {
                    queue,
                    filter,
                    lane,
                    ..
                } = &mut self.inputs[number];
                let message = match queue.poll(Duration::ZERO) {
                    None => break,
                    Some(Err(error))
                        if filter.is_unreadable(&error, &self.topic, lane.partition) =>
                    {
                        self.end = filter.error(|| None).map(stopped);
                        break;
                    }
                    Some(polled) => polled?,
                };
                self.polled += 1;
                if !filter.is_own(&message) {
                    let context = self.consumer.context();
                    context.passes_over(&self.topic, message.offset());
                    continue;
                }
                if !filter.is_supported(&message) {
                    self.end = filter.error(|| None).map(stopped);
                    break;
                }
                let mut record = FetchedRecord::from_message(&message);
                filter.attach_schema_copies(&message, &mut record);
                if !record.inventory_chunks.is_empty() || !record.sequence_headers.is_empty() {
                    let written_ms = message.timestamp().to_millis().unwrap_or_default();
                    self.gate
                        .keep_headers(&mut record, written_ms.saturating_mul(1_000));
                    self.merge.repeat_heartbeat();
                }
                record
            };
            match self.offer(number, record) {
                Ok(()) => {}
                Err(Refused::SeekBack) => self.inputs[number].must_seek_back = true,
                Err(Refused::Reordered) => self.end = Some(FetchedBatch::Remerge(None)),
                Err(Refused::Stop(_)) if self.inputs[number].lane.has_skipped => {
                    self.inputs[number].must_seek_back = true;
                }
                Err(Refused::Stop(stop)) => self.fail(number, stop),
            }
        }
        Ok(())
    }

    fn offer(&mut self, number: usize, record: FetchedRecord) -> Result<(), Refused> {
        let (topic, offset, info) = (&self.topic, record.offset, record.lane_info);
        let refused = |error: String| Refused::Stop(undecodable(topic, offset, &error));
        let envelope = record.envelope.map_err(refused)?;
        let lane = info.as_ref().map_or(0, |info| info.lane);
        if lane.cast_signed() != self.inputs[number].lane.partition {
            let message = format!("record {offset} of topic \"{topic}\" belongs to lane {lane}");
            let stop = Stop::new(StopKind::TopicMismatch, message);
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
        let wider = layout.filter(|one| one.lanes > self.lane_count);
        if wider.is_some_and(|one| start.may_have_missed_layout(offset, one)) {
            return Err(Refused::Stop(topic::truncated(start.position.end_lsn)));
        }
        let kept = &mut self.inputs[number].schema_headers;
        let is_part = matches!(envelope.body, Body::Part(_));
        if kept.len() > SCHEMA_HEADERS_MAX && !is_part && !record.schema_headers.is_empty() {
            kept.clear();
        }
        kept.extend(record.schema_headers);
        let schema_headers = if is_part {
            std::mem::take(kept)
        } else {
            Vec::new()
        };
        let fields = PartFields {
            position: record.position,
            payload: record.payload,
            schema_id: record.schema_id,
            lane_info: info,
            schema_headers,
        };
        self.merge
            .offer(number, offset, envelope, previous, fields)?;
        let is_accepted = !self.merge.wants(number) || self.merge.read_until(number) != before;
        if let Some(lsn) = commit_lsn.filter(|lsn| *lsn < before && !self.merge.wants(number)) {
            self.fail(number, restored(lsn));
        } else if let Some(layout) = wider.filter(|_| is_accepted) {
            self.end = Some(FetchedBatch::Remerge(Some(layout)));
        }
        Ok(())
    }

    /// Continues an input at an earlier offset. After an error, the next call tries again.
    fn seek_back(&mut self, number: usize) -> KafkaResult<()> {
        let input = &mut self.inputs[number];
        let (partition, position) = (input.lane.partition, input.lane.position);
        let (beginning, end) = watermarks(&self.consumer, &self.topic, partition, TIMEOUT)?;
        let mut fallback = input.fallback;
        let Some(start) = fallback.next_in(&position, beginning, end) else {
            self.fail(number, topic::truncated(position.end_lsn));
            return Ok(());
        };
        let offset = Offset::Offset(start.offset);
        self.consumer
            .seek(&self.topic, partition, offset, TIMEOUT)?;
        input.filter = StreamRecordFilter::new(Some(position.incarnation), start.offset);
        (input.fallback, input.must_seek_back) = (fallback, false);
        input.lane.has_skipped = false;
        self.merge.restart(number, start.in_chain());
        Ok(())
    }

    fn fail(&mut self, number: usize, mut stop: Stop) {
        stop.message = format!(
            "lane {}: {}",
            self.inputs[number].lane.partition, stop.message
        );
        self.end = Some(stopped(stop));
    }
}

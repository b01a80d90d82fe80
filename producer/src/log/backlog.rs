//! Reads the tails of the lanes, from which a new claim rebuilds its write history.
//!
//! Every lane contributes its newest records. A lane that the consumer group has not applied is
//! also read from its committed offset. The offsets only choose what is read: the router trusts
//! nothing but an unbroken chain of links, so a read may fail or be cut short at any point.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use walbraid_decode::route::LaneTail;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_schemas::envelope::lanes::{LaneInfo, Layout, TrackedKey};
use walbraid_schemas::envelope::schema_copy::Collector;
use walbraid_schemas::{Body, Change, Lsn, Part};

use crate::log::properties;
use crate::log::reader::{self, LaneReader};
use crate::log::record::StreamIdentity;
use walbraid_kafka::topic::TopicConfig;

/// The newest records of all lanes together, and the memory that they may take.
const RECENT_RECORDS: i64 = 4_096;
const RECENT_BYTES_MAX: usize = 8 << 20;

/// The same for what the group has not applied. A lane with a longer backlog is not read.
const BACKLOG_RECORDS_MAX: i64 = 1_000_000;
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The memory of a decoded part without its changes and keys.
const PART_OVERHEAD_BYTES: usize = 768;

/// librdkafka finds the group's coordinator sooner if it is asked repeatedly.
const OFFSET_ATTEMPTS_MS: [u64; 6] = [25, 50, 100, 200, 400, 800];

/// The committed offsets of a consumer group, by lane.
pub(crate) type GroupOffsets = BTreeMap<u32, i64>;

/// Asks for a group's offsets in the background. Any failure closes the channel.
pub(crate) fn request_offsets(
    kafka: &TopicConfig,
    group: &str,
    lanes: u32,
) -> oneshot::Receiver<GroupOffsets> {
    let (sender, receiver) = oneshot::channel();
    let Ok(mut config) = properties::reader(kafka) else {
        return receiver;
    };
    config.set("group.id", group);
    let mut partitions = TopicPartitionList::new();
    for lane in 0..lanes {
        partitions.add_partition(&kafka.topic, lane.cast_signed());
    }
    tokio::task::spawn_blocking(move || {
        let probe: Arc<Probe> = client::create(&config, LastError::default()).ok()?;
        let probe = Client::from(probe);
        let waits = OFFSET_ATTEMPTS_MS.map(Duration::from_millis).into_iter();
        let committed = waits
            .take_while(|_| !sender.is_closed())
            .find_map(|wait| probe.committed_offsets(partitions.clone(), wait).ok())?;
        let mut offsets = GroupOffsets::new();
        for element in committed.elements() {
            if let Offset::Offset(offset) = element.offset() {
                offsets.insert(element.partition().unsigned_abs(), offset);
            }
        }
        sender.send(offsets).ok()
    });
    receiver
}

/// A lane as its claim found it.
pub(crate) struct ClaimedLaneEnd {
    /// The records that earlier producers wrote.
    pub offsets: Range<i64>,
    /// The end of its last link up to the confirmed LSN.
    pub last_link_lsn: Lsn,
}

/// Collects the tails. Dropping one of its reads keeps the records that it has received.
pub(crate) struct TailReader {
    reader: LaneReader,
    identity: StreamIdentity,
    lanes: Vec<ClaimedLaneEnd>,
    /// By lane: the first offset that the group has not applied, if it is behind.
    backlog_starts: BTreeMap<u32, i64>,
    tails: Arc<Mutex<Vec<LaneTail>>>,
    /// The schema copies in the records that were written without a registry.
    copies: Arc<Mutex<Collector>>,
}

impl TailReader {
    pub(crate) fn new(
        reader: &LaneReader,
        identity: StreamIdentity,
        layout: Layout,
        lanes: Vec<ClaimedLaneEnd>,
    ) -> Self {
        let tails = (0..).zip(&lanes);
        let tails = tails.map(|(lane, end)| LaneTail::new(lane, layout, end.last_link_lsn));
        Self {
            reader: reader.for_lane(0, None),
            identity,
            tails: Arc::new(Mutex::new(tails.collect())),
            lanes,
            backlog_starts: BTreeMap::new(),
            copies: Arc::default(),
        }
    }

    /// Finds the lanes whose committed offset is not that of their last link. Comparing offsets is
    /// not enough, because they do not advance over heartbeats.
    pub(crate) async fn find_backlog(&mut self, committed: &GroupOffsets, since_lsn: Lsn) {
        let retained = |lane: u32, end: &ClaimedLaneEnd| {
            let offset = committed.get(&lane).copied();
            offset.filter(|offset| end.offsets.contains(offset))
        };
        let lanes = (0..).zip(&self.lanes);
        let lanes = lanes.filter(|(_, end)| end.last_link_lsn > since_lsn);
        let probes = lanes.clone().filter_map(|(lane, end)| {
            let offset = retained(lane, end)?;
            Some((lane, offset..offset + 1))
        });
        let Ok(applied) = self.reader.skim(&probes.collect::<Vec<_>>()).await else {
            return;
        };
        for (lane, end) in lanes {
            let mut records = applied.get(&lane).into_iter().flatten();
            let is_applied = records.any(|one| one.found.envelope.end_lsn >= end.last_link_lsn);
            let start = retained(lane, end).map_or(end.offsets.start, |offset| offset + 1);
            if !is_applied && end.offsets.end - start <= BACKLOG_RECORDS_MAX {
                self.backlog_starts.insert(lane, start);
            }
        }
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog_starts.is_empty()
    }

    /// Reads the backlog, and then the newest records of each lane that precede it.
    pub(crate) async fn read(&self) {
        let recent_records = RECENT_RECORDS / self.lanes.len().max(1) as i64;
        let (mut backlog, mut recent) = (BTreeMap::new(), BTreeMap::new());
        for (lane, ClaimedLaneEnd { offsets, .. }) in (0_u32..).zip(&self.lanes) {
            let split = *self.backlog_starts.get(&lane).unwrap_or(&offsets.end);
            let start = offsets.start.max(offsets.end - recent_records);
            backlog.insert(lane.cast_signed(), split..offsets.end);
            recent.insert(lane.cast_signed(), start..split);
        }
        self.read_ranges(backlog, BACKLOG_BYTES_MAX).await;
        self.read_ranges(recent, RECENT_BYTES_MAX).await;
    }

    async fn read_ranges(&self, ranges: BTreeMap<i32, Range<i64>>, bytes_max: usize) {
        let is_full = CancellationToken::new();
        let (tails, identity, full) = (Arc::clone(&self.tails), self.identity, is_full.clone());
        let copies = Arc::clone(&self.copies);
        let keep = move |bytes: &mut usize, record: &BorrowedMessage<'_>| {
            let Some((found, info)) = reader::decode(record) else {
                return;
            };
            if found.schema_id < 0 {
                let mut copies = copies.lock().unwrap_or_else(PoisonError::into_inner);
                client::read_headers(record).for_each(|(name, value)| copies.offer(name, value));
            }
            let envelope = found.envelope;
            let (Body::Part(part), Some(info)) = (&envelope.body, info) else {
                return;
            };
            *bytes += memory_bytes(part, &info);
            if *bytes > bytes_max {
                return full.cancel();
            }
            let mut tails = tails.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(tail) = tails.get_mut(record.partition().unsigned_abs() as usize)
                && envelope.incarnation == identity.incarnation
                && envelope.timeline == identity.timeline
                && envelope.options_hash == identity.options_hash
            {
                tail.push(envelope, info);
            }
        };
        let reading = self.reader.read_records(ranges, 0, keep);
        if let Some(Err(failure)) = is_full.run_until_cancelled(reading).await {
            tracing::debug!("could not read the tails of the lanes: {failure:?}");
        }
    }

    pub(crate) fn take_copies(&self) -> Collector {
        std::mem::take(&mut self.copies.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn into_tails(self) -> Vec<LaneTail> {
        std::mem::take(&mut self.tails.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn memory_bytes(part: &Part, info: &LaneInfo) -> usize {
    let contents = part.changes.iter().map(|change| match change {
        Change::Insert { new, .. } => new.len(),
        Change::Update { old, new, .. } => old.as_ref().map_or(0, |old| old.row.len()) + new.len(),
        Change::Delete { old, .. } => old.row.len(),
        Change::Truncate { tables, .. } => size_of_val(tables.as_slice()),
        Change::Message {
            prefix, content, ..
        } => prefix.len() + content.len(),
    });
    PART_OVERHEAD_BYTES
        + contents.sum::<usize>()
        + part.changes.capacity() * size_of::<Change>()
        + part.fragment.as_ref().map_or(0, |one| one.bytes.len())
        + info.tracked.capacity() * size_of::<TrackedKey>()
        + size_of_val(info.after.as_slice())
}

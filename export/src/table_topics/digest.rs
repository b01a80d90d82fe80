//! Reads the offsets of event topics, and a digest of their last committed records.
//!
//! The digest covers neither offsets nor timestamps, so a faithful mirror has the same one. It is
//! stored, so its definition must not change.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{Message, Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::{Probe, TopicDescription};
use walbraid_kafka::topic::RangeReader;

use crate::record_hash::{EMPTY_DIGEST, add_field, hash_record};
use crate::state::TopicEnd;
use crate::topics::REQUEST_TIMEOUT;

/// The digest covers this many records of each partition.
const DIGEST_RECORDS: usize = 100;
/// Transaction markers and aborted records take offsets too, so a window may have to grow.
const WINDOW_OFFSETS: i64 = 256;
const WINDOW_GROWTH: i64 = 8;

/// The topics' ends without digests. It sends two requests to each broker.
pub(super) fn read_offsets(
    client: &Probe,
    topics: HashMap<String, TopicDescription>,
) -> KafkaResult<HashMap<String, TopicEnd>> {
    let mut ends = HashMap::new();
    if topics.is_empty() {
        return Ok(ends);
    }
    let mut firsts = list_offsets(client, &topics, Offset::Beginning)?;
    let mut lasts = list_offsets(client, &topics, Offset::End)?;
    for (name, topic) in topics {
        let first = firsts.remove(&name).unwrap_or_default().into_values();
        let last = lasts.remove(&name).unwrap_or_default().into_values();
        let end = TopicEnd {
            id: topic.id,
            offsets: first.zip(last).map(|(start, end)| start..end).collect(),
            digest: None,
        };
        ends.insert(name, end);
    }
    Ok(ends)
}

pub(super) fn list_offsets(
    client: &Probe,
    topics: &HashMap<String, TopicDescription>,
    wanted: Offset,
) -> KafkaResult<HashMap<String, BTreeMap<i32, i64>>> {
    let mut request = TopicPartitionList::new();
    for (name, topic) in topics {
        for partition in (0..).take(topic.partitions) {
            request.add_partition(name, partition).set_offset(wanted)?;
        }
    }
    let response = client.offsets_for_times(request, REQUEST_TIMEOUT)?;
    let mut offsets: HashMap<String, BTreeMap<i32, i64>> = HashMap::new();
    for element in response.elements() {
        element.error()?;
        let Offset::Offset(offset) = element.offset() else {
            return Err(KafkaError::MetadataFetch(Code::LeaderNotAvailable));
        };
        let partitions = offsets.entry(element.topic().to_owned()).or_default();
        partitions.insert(element.partition(), offset);
    }
    Ok(offsets)
}

/// The digest of the topic whose partitions hold `offsets`.
pub(super) fn read_digest(
    mut reader: RangeReader<Probe>,
    offsets: Vec<Range<i64>>,
    cancel: &CancellationToken,
) -> KafkaResult<u64> {
    let mut unread: BTreeMap<i32, Range<i64>> = (0..).zip(offsets).collect();
    let mut tails: BTreeMap<i32, VecDeque<u64>> = BTreeMap::new();
    let mut window = WINDOW_OFFSETS;
    unread.retain(|_, range| range.start < range.end);
    while !unread.is_empty() {
        tails.retain(|partition, _| !unread.contains_key(partition));
        let windows = unread
            .iter()
            .map(|(partition, range)| (*partition, range.start.max(range.end - window)..range.end));
        reader.assign(windows, false)?;
        while let Some(record) = reader.next_blocking(cancel)? {
            let tail = tails.entry(record.partition()).or_default();
            if tail.len() == DIGEST_RECORDS {
                tail.pop_front();
            }
            tail.push_back(hash_record(&record));
        }
        reader.client().unassign()?;
        unread.retain(|partition, range| {
            let found = tails.get(partition).map_or(0, VecDeque::len);
            found < DIGEST_RECORDS && range.end - window > range.start
        });
        window = window.saturating_mul(WINDOW_GROWTH);
    }
    let hashes = tails.into_values().flatten();
    Ok(hashes.fold(EMPTY_DIGEST, |digest, hash| {
        add_field(digest, &hash.to_be_bytes())
    }))
}

//! Finds events that a mirror has repeated, or that a new export is about to repeat.

use std::collections::HashSet;
use std::ops::Range;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset, Timestamp, TopicPartitionList};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::Probe;
use walbraid_kafka::topic::{RangeReader, WHOLE_PARTITION};

use crate::record_hash::{add_field, hash_record};
use crate::topics::REQUEST_TIMEOUT;

/// A record is compared with at least this many predecessors, which takes under 50 MB.
const WINDOW_RECORDS: usize = 1_000_000;

/// Whether a record occurs twice. So does one whose aborted first attempt a mirror has copied.
pub(super) fn has_repeated_record(
    reader: RangeReader<Probe>,
    offsets: Vec<Range<i64>>,
    cancel: &CancellationToken,
) -> KafkaResult<bool> {
    has_repeated_hash(reader, offsets, cancel, |record| Some(hash_record(record)))
}

/// The same for a table's topic. Its tombstones and flattened rows can recur at a later time.
pub(super) fn has_repeated_change(
    reader: RangeReader<Probe>,
    offsets: Vec<Range<i64>>,
    cancel: &CancellationToken,
) -> KafkaResult<bool> {
    has_repeated_hash(reader, offsets, cancel, |record| {
        record.payload()?;
        // A mirror keeps only the writer's timestamp.
        let time_ms = match record.timestamp() {
            Timestamp::CreateTime(time_ms) => time_ms,
            _ => 0,
        };
        Some(add_field(hash_record(record), &time_ms.to_be_bytes()))
    })
}

fn has_repeated_hash(
    mut reader: RangeReader<Probe>,
    offsets: Vec<Range<i64>>,
    cancel: &CancellationToken,
    compute_hash: fn(&BorrowedMessage<'_>) -> Option<u64>,
) -> KafkaResult<bool> {
    let mut newer: HashSet<u64> = HashSet::new();
    let mut older: HashSet<u64> = HashSet::new();
    let mut is_repeated = false;
    reader.assign((0..).zip(offsets), false)?;
    while !is_repeated && let Some(record) = reader.next_blocking(cancel)? {
        let Some(hash) = compute_hash(&record) else {
            continue;
        };
        is_repeated = older.contains(&hash) || !newer.insert(hash);
        if newer.len() == WINDOW_RECORDS {
            older = std::mem::take(&mut newer);
        }
    }
    reader.client().unassign()?;
    Ok(is_repeated)
}

/// Whether `topic` was written between the oldest record of `stream` and the export's start.
/// Those records can be of the transactions that the export reads.
pub(super) fn has_overlapping_record(
    mut stream: RangeReader<Probe>,
    topic: &str,
    partitions: usize,
    started_at_ms: i64,
    cancel: &CancellationToken,
) -> KafkaResult<bool> {
    stream.assign([(0, WHOLE_PARTITION)], false)?;
    let oldest_ms = stream
        .next_blocking(cancel)?
        .and_then(|record| record.timestamp().to_millis())
        .unwrap_or_default();
    stream.client().unassign()?;
    let find = |time_ms| find_offsets(stream.client(), topic, partitions, time_ms);
    Ok(oldest_ms < started_at_ms && find(oldest_ms)? != find(started_at_ms)?)
}

/// The offset of each partition's first record that is not older than `time_ms`.
fn find_offsets(
    client: &Probe,
    topic: &str,
    partitions: usize,
    time_ms: i64,
) -> KafkaResult<Vec<Offset>> {
    let mut request = TopicPartitionList::new();
    for partition in (0..).take(partitions) {
        request.add_partition_offset(topic, partition, Offset::Offset(time_ms))?;
    }
    let response = client.offsets_for_times(request, REQUEST_TIMEOUT)?;
    let mut offsets = Vec::new();
    for element in response.elements() {
        element.error()?;
        offsets.push(element.offset());
    }
    Ok(offsets)
}

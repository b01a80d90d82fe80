//! Measures the records of a lane that a reader still needs, by reading only a few of them.
//!
//! A reader needs the records from its next link on. The heartbeats before that link may expire,
//! so a reader that has passed the last link needs nothing, however long it has been stopped.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use rdkafka::message::{BorrowedMessage, Message};
use walbraid_schemas::{Body, Incarnation, Lsn, Stop};

use crate::error::ProducerFailure;
use crate::log::backlog::request_offsets;
use crate::log::reader::{Found, LaneEnd, LaneReader};
use walbraid_kafka::topic::TopicConfig;

/// The lengths of the ranges that are read, until one has a part or a heartbeat.
const PROBE_RECORDS: [i64; 4] = [1, 16, 256, 65_536];

/// A search ends when the age and the number of records are known to one part in so many.
const PRECISION_PARTS: u32 = 64;

/// A size is estimated from so many evenly spaced samples of so many records. A short range gets
/// fewer and longer samples, because each one is a request.
const SAMPLES_MAX: i64 = 8;
const SAMPLE_RECORDS: i64 = 4;

/// The approximate size of a record's key, usual headers and framing.
const RECORD_OVERHEAD_BYTES: u64 = 150;

/// How far a reader has come in a lane.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReaderPosition {
    /// It needs every link that the lane holds.
    Start,
    /// It has passed the links that end up to this LSN.
    Lsn(Lsn),
    /// It has passed the record at this offset.
    Offset(i64),
}

/// The records of a lane that a reader needs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct UnreadRecords {
    /// From the first one to the lane's end.
    pub offsets: Range<i64>,
    /// The age of the first one, by the timestamp on which Kafka bases its retention.
    pub age: Duration,
    /// Whether earlier ones are known to be deleted.
    pub has_gap: bool,
}

/// A part or a heartbeat.
#[derive(Clone, Copy)]
struct ChainRecord {
    offset: i64,
    age: Duration,
    previous_lsn: Lsn,
    /// The record shows that a link ends at or after this LSN.
    link_lsn: Lsn,
}

impl ChainRecord {
    fn of(found: &Found) -> Option<Self> {
        let envelope = &found.envelope;
        let link_lsn = match &envelope.body {
            Body::Part(part) => envelope.end_lsn.max(Lsn(part.commit_lsn.0 + 1)),
            Body::Heartbeat(_) => envelope.previous_end_lsn,
            Body::Claim(_) | Body::Notice(_) => return None,
        };
        let age = SystemTime::now().duration_since(found.written_at?);
        Some(Self {
            offset: found.offset,
            age: age.unwrap_or_default(),
            previous_lsn: envelope.previous_end_lsn,
            link_lsn,
        })
    }
}

/// The committed offsets of a consumer group, by lane. `None` if Kafka does not tell them.
pub async fn read_group_offsets(
    kafka: &TopicConfig,
    group: &str,
    lanes: u32,
) -> Option<BTreeMap<u32, i64>> {
    request_offsets(kafka, group, lanes).await.ok()
}

/// Reads samples of a topic's lanes with one client.
pub struct LaneSampler {
    reader: LaneReader,
}

impl LaneSampler {
    /// Kafka has `patience` for each response.
    pub fn open(kafka: &TopicConfig, patience: Duration) -> Result<Self, Stop> {
        let reader = LaneReader::new(kafka)?.within(patience);
        Ok(Self { reader })
    }

    /// The offsets that a lane holds.
    pub async fn read_offsets(&self, lane: u32) -> Result<Range<i64>, Stop> {
        Ok(self.reader.for_lane(lane, None).offsets().await?)
    }

    /// The records up to `end` that a reader at `position` needs, if there are any.
    pub async fn find_unread(
        &self,
        lane: u32,
        end: &LaneEnd,
        position: ReaderPosition,
    ) -> Result<Option<UnreadRecords>, Stop> {
        let (Some(newest), Some(link_lsn)) = (&end.newest, end.link_lsn) else {
            return Ok(None);
        };
        let reader = self.reader.for_lane(lane, None);
        let probe = |range| read_first(&reader, newest.envelope.incarnation, range);
        Ok(search_unread(end.offsets.clone(), link_lsn, position, probe).await?)
    }

    /// Estimates the uncompressed size of a range. librdkafka cannot ask for a partition's size.
    pub async fn estimate_bytes(&self, lane: u32, offsets: Range<i64>) -> Result<u64, Stop> {
        let records = (offsets.end - offsets.start).max(0);
        let samples = (records / SAMPLE_RECORDS / SAMPLES_MAX).clamp(1, SAMPLES_MAX);
        let length = SAMPLES_MAX * SAMPLE_RECORDS / samples;
        let mut sizes: Vec<u64> = Vec::new();
        for number in 0..samples {
            let start = offsets.start + records * number / samples;
            let range = start..offsets.end.min(start + length);
            let ranges = BTreeMap::from([(lane.cast_signed(), range)]);
            sizes = self.reader.read_records(ranges, sizes, note_size).await?;
        }
        let mean_bytes = sizes.iter().sum::<u64>() / sizes.len().max(1) as u64;
        Ok(mean_bytes.saturating_mul(records.unsigned_abs()))
    }
}

fn note_size(sizes: &mut Vec<u64>, record: &BorrowedMessage<'_>) {
    sizes.push(record.payload().unwrap_or_default().len() as u64 + RECORD_OVERHEAD_BYTES);
}

async fn read_first(
    reader: &LaneReader,
    incarnation: Incarnation,
    range: Range<i64>,
) -> Result<Option<ChainRecord>, ProducerFailure> {
    let keep = move |first: &mut Option<ChainRecord>, found: Found| {
        if first.is_none() && found.envelope.incarnation == incarnation {
            *first = ChainRecord::of(&found);
        }
    };
    let mut start = range.start;
    for records in PROBE_RECORDS {
        let end = range.end.min(start + records);
        if let Some(first) = reader.fold(start..end, None, keep).await? {
            return Ok(Some(first));
        }
        start = end;
    }
    Ok(None)
}

/// Bisects a lane whose last link ends at `link_lsn`. `probe` returns the first record of a range.
async fn search_unread<F: Future<Output = Result<Option<ChainRecord>, ProducerFailure>>>(
    offsets: Range<i64>,
    link_lsn: Lsn,
    position: ReaderPosition,
    probe: impl Fn(Range<i64>) -> F,
) -> Result<Option<UnreadRecords>, ProducerFailure> {
    let start = match position {
        ReaderPosition::Offset(offset) => offset.max(offsets.start),
        _ => offsets.start,
    };
    let Some(mut passed) = probe(start..offsets.end).await? else {
        return Ok(None);
    };
    let passed_lsn = match position {
        ReaderPosition::Lsn(lsn) => lsn,
        ReaderPosition::Offset(offset) if offset == passed.offset => passed.link_lsn,
        _ => passed.previous_lsn,
    };
    if link_lsn <= passed_lsn {
        return Ok(None);
    }
    let has_gap = offsets.start > 0 && passed.previous_lsn > passed_lsn;
    let describe = |first: ChainRecord| UnreadRecords {
        offsets: first.offset..offsets.end,
        age: first.age,
        has_gap,
    };
    if passed.link_lsn > passed_lsn {
        return Ok(Some(describe(passed)));
    }
    let mut needed: Option<ChainRecord> = None;
    let mut end = offsets.end;
    // In a busy lane, the next link directly follows a committed offset.
    let mut middle = passed.offset + 1;
    while middle < end && !needed.is_some_and(|one| is_precise(passed, one, offsets.end)) {
        match probe(middle..end).await? {
            Some(record) if record.link_lsn <= passed_lsn => passed = record,
            record => {
                needed = record.or(needed);
                end = middle;
            }
        }
        middle = (passed.offset + 1).midpoint(end);
    }
    Ok(needed.map(describe))
}

fn is_precise(passed: ChainRecord, needed: ChainRecord, end: i64) -> bool {
    passed.age.saturating_sub(needed.age) <= needed.age / PRECISION_PARTS
        && needed.offset - passed.offset <= (end - needed.offset) / i64::from(PRECISION_PARTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In `lane`, a digit is a link with that LSN, `.` a heartbeat and `c` a claim. The records
    /// before `start` are deleted.
    async fn search(lane: &str, start: i64, position: ReaderPosition) -> Option<(i64, bool)> {
        let end = lane.len() as i64;
        let mut records = Vec::new();
        let mut link_lsn = Lsn(1);
        for (offset, letter) in (0_i64..).zip(lane.chars()) {
            let previous_lsn = link_lsn;
            link_lsn = letter.to_digit(10).map_or(link_lsn, |one| Lsn(one.into()));
            records.extend((letter != 'c').then_some(ChainRecord {
                offset,
                age: Duration::from_secs(end.abs_diff(offset)),
                previous_lsn,
                link_lsn,
            }));
        }
        let probe = |range: Range<i64>| {
            let first = records.iter().find(|one| range.contains(&one.offset));
            std::future::ready(Ok::<_, ProducerFailure>(first.copied()))
        };
        let found = search_unread(start..end, link_lsn, position, probe).await;
        found.unwrap().map(|one| (one.offsets.start, one.has_gap))
    }

    #[tokio::test]
    async fn a_reader_needs_the_records_from_its_next_link_on() {
        use ReaderPosition::{Offset, Start};
        let after = |lsn| ReaderPosition::Lsn(Lsn(lsn));
        for (lane, start, position, expected) in [
            (".c....", 0, Start, None),
            (".c..2.3", 0, Start, Some((4, false))),
            (".2.....", 0, after(2), None),
            (".2.....", 3, after(2), None),
            (".2.....", 3, after(1), Some((3, true))),
            (".2.ccccc3.4", 0, after(2), Some((8, false))),
            (".2.3cccccc", 0, after(2), Some((3, false))),
            (".2.3.4", 3, after(2), Some((3, false))),
            (".2.....", 0, Offset(1), None),
            (".2.....", 3, Offset(1), None),
            (".2c2...", 0, Offset(1), None),
            (".2....3", 0, Offset(1), Some((6, false))),
            (".2....3", 3, Offset(1), Some((6, false))),
            (".2", 0, Offset(5), None),
        ] {
            let found = search(lane, start, position).await;
            assert_eq!(found, expected, "{lane} {start} {position:?}");
        }
    }

    #[tokio::test]
    async fn a_long_backlog_is_measured_to_two_percent() {
        let lane = format!("{0}2{0}{0}", ".".repeat(5_000));
        let found = search(&lane, 0, ReaderPosition::Start).await.unwrap();
        assert!((5_000..5_200).contains(&found.0), "{found:?}");
    }
}

//! Repeats the claim in a header of lane 0, so that its facts outlive the topic's retention.
//!
//! The claim names the server, the slot, the publications and the routing rules. A new claim would
//! keep them too, but would make the publisher decode its open transactions again.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rdkafka::message::BorrowedMessage;
use walbraid_kafka::client;
use walbraid_schemas::envelope::lanes::Rules;
use walbraid_schemas::envelope::{self, NO_CLAIM};
use walbraid_schemas::{Body, Claim, Stop, StopKind};

use crate::error::ProducerFailure;
use crate::log::reader::{self, Found, LaneReader};
use crate::log::record::{self, WriterConfig};

/// Holds the Avro datum of the claim record.
const CLAIM_HEADER: &str = "walbraid.claim";

/// A copy is due after so many records, or after this time or a quarter of the retention.
const INTERVAL_RECORDS: u32 = 64;
const INTERVAL_MAX: Duration = Duration::from_secs(240);

/// The lengths of the ranges that a search reads, going back. Only the notices of failed starts
/// need the long ones, because it ends after [`SEARCH_RECORDS_MAX`] other records.
const SEARCH_WINDOWS: [i64; 6] = [8, 64, 256, 1_024, 4_096, 16_384];
const SEARCH_RECORDS_MAX: u32 = 2 * INTERVAL_RECORDS;

/// The content of a claim record.
pub(crate) struct ClaimCopy {
    pub claim: Claim,
    pub rules: Option<Box<Rules>>,
}

impl ClaimCopy {
    pub(crate) fn encode(self, config: &WriterConfig) -> Result<Vec<u8>, Stop> {
        let mut record =
            config.address(0, record::plain(config, NO_CLAIM, Body::Claim(self.claim)));
        if let Some(info) = &mut record.info {
            info.rules = self.rules;
        }
        let mut datum = Vec::new();
        envelope::encode_with_lanes(&record.envelope, record.info.as_ref(), &mut datum)
            .map_err(|error| Stop::new(StopKind::Internal, error.to_string()))?;
        Ok(datum)
    }

    fn read(record: &BorrowedMessage<'_>) -> Option<Self> {
        let (_, datum) = client::read_headers(record).find(|(name, _)| *name == CLAIM_HEADER)?;
        let (copied, info) = envelope::decode_with_lanes(&Bytes::copy_from_slice(datum)).ok()?;
        let Body::Claim(claim) = copied.body else {
            return None;
        };
        let rules = info.and_then(|one| one.rules);
        Some(Self { claim, rules })
    }

    /// Looks for a copy of the claim under which `newest` was written. Its lane, which is the
    /// reader's, begins at offset `start`.
    pub(crate) async fn find(
        reader: &LaneReader,
        newest: &Found,
        start: i64,
    ) -> Result<Option<Self>, ProducerFailure> {
        let incarnation = newest.envelope.incarnation;
        let claim_number = newest.envelope.claim_offset;
        let note = move |search: &mut CopySearch, record: &BorrowedMessage<'_>| {
            let Some((found, _)) = reader::decode(record) else {
                return;
            };
            let own = found.envelope;
            search.records += u32::from(!matches!(own.body, Body::Notice(_)));
            if own.incarnation == incarnation && own.claim_offset == claim_number {
                search.copy = search.copy.take().or_else(|| Self::read(record));
            }
        };
        let mut end = match &newest.envelope.body {
            _ if claim_number == NO_CLAIM => return Ok(None),
            // The parts of an unfinished link may all be too full for a copy.
            Body::Part(part) if !part.last => newest.offset - i64::from(part.number) + 1,
            _ => newest.offset + 1,
        };
        let mut search = CopySearch::default();
        for records in SEARCH_WINDOWS {
            let ranges = [(reader.lane(), start.max(end - records)..end)];
            search = reader.read_records(ranges.into(), search, note).await?;
            if search.copy.is_some() || search.records > SEARCH_RECORDS_MAX {
                break;
            }
            end -= records;
        }
        Ok(search.copy)
    }
}

#[derive(Default)]
struct CopySearch {
    copy: Option<ClaimCopy>,
    records: u32,
}

/// Decides which records carry a copy.
pub(crate) struct ClaimCopySchedule {
    record_bytes_max: usize,
    interval: Duration,
    copied_at: Instant,
    records_since: u32,
}

impl ClaimCopySchedule {
    pub(crate) fn new(record_bytes_max: usize, retention_ms: Option<i64>) -> Self {
        let retention_ms = retention_ms.and_then(|ms| u64::try_from(ms).ok());
        let interval = retention_ms.map_or(INTERVAL_MAX, |ms| Duration::from_millis(ms / 4));
        Self {
            record_bytes_max,
            interval: interval.min(INTERVAL_MAX),
            copied_at: Instant::now(),
            records_since: 0,
        }
    }

    /// Counts a record that has `used_bytes`. Returns its header if a copy is due and fits.
    pub(crate) fn take_header(
        &mut self,
        datum: &[u8],
        used_bytes: usize,
        now: Instant,
    ) -> Option<(String, Vec<u8>)> {
        self.records_since = self.records_since.saturating_add(1);
        let is_due =
            self.records_since >= INTERVAL_RECORDS || now >= self.copied_at + self.interval;
        if !is_due || used_bytes + datum.len() > self.record_bytes_max {
            return None;
        }
        self.copied_at = now;
        self.records_since = 0;
        Some((CLAIM_HEADER.to_owned(), datum.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_due_by_count_or_by_age_and_waits_for_room() {
        for (retention_ms, step_s, full_records, expected) in [
            (None, 0, 0, [64, 128]),
            (None, 0, 70, [71, 135]),
            (Some(-1), 100, 0, [3, 6]),
            (Some(604_800_000), 300, 0, [1, 2]),
            (Some(40_000), 5, 0, [2, 4]),
        ] {
            let mut schedule = ClaimCopySchedule::new(100, retention_ms);
            let start = schedule.copied_at;
            let carriers = (1..200_u64).filter(|&number| {
                let used_bytes = if number <= full_records { 96 } else { 95 };
                let now = start + Duration::from_secs(number * step_s);
                schedule.take_header(b"claim", used_bytes, now).is_some()
            });
            assert_eq!(Vec::from_iter(carriers.take(2)), expected);
        }
    }
}

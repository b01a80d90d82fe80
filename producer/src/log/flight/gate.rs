//! Keeps a batch from overtaking a refused one, which would leave a hole in its lane.
//!
//! A broker checks the order of batches only while it remembers the producer's id. It forgets the
//! id after `producer.id.expiration.ms` without a record, and then accepts any sequence number. So:
//!
//! 1. After a silence, a partition gets one record alone.
//! 2. A partition with unreported records gets no further ones.
//! 3. If several records stay unreported for minutes, the client is given up.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::OwnedHeaders;

use super::{BatchLimit, QueuedRecord, RecordFlight, WIRE_OVERHEAD_BYTES};

/// A silence costs at most one round trip, so this is far below the brokers' default of a day.
const SILENCE: Duration = Duration::from_secs(2);
/// A broker counts from a record's timestamp, so a silence also follows a flight that took so long.
const SLOW_FLIGHT: Duration = Duration::from_secs(30);
const STALL_MAX: Duration = Duration::from_secs(300);

/// The delivery reports of each partition that the gate has not seen yet.
#[derive(Default)]
pub(crate) struct ReportCounts(Mutex<BTreeMap<i32, usize>>);

impl ReportCounts {
    pub(crate) fn add_report(&self, partition: i32) {
        *self.lock().entry(partition).or_default() += 1;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A record that was taken out of its flight.
struct HeldRecord {
    sequence: usize,
    headers: OwnedHeaders,
    key: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Default)]
struct GatedPartition {
    /// `None` before the claim, which is always sent alone.
    sent_at: Option<Instant>,
    reported_at: Option<Instant>,
    unreported: usize,
    held: VecDeque<HeldRecord>,
}

impl GatedPartition {
    fn is_silent(&self, now: Instant) -> bool {
        self.reported_at.is_some_and(|at| now - at >= SILENCE)
            || self.sent_at.is_some_and(|at| now - at >= SLOW_FLIGHT)
    }

    /// How many records the partition may get now.
    fn count_allowed(&self, now: Instant) -> usize {
        if self.unreported > 0 {
            0
        } else if self.is_silent(now) {
            1
        } else {
            usize::MAX
        }
    }
}

/// Decides which records of each flight go to the client now.
pub(super) struct PartitionGate {
    partitions: BTreeMap<i32, GatedPartition>,
    limit: BatchLimit,
    reports: Arc<ReportCounts>,
}

impl PartitionGate {
    pub(super) fn new(limit: BatchLimit, reports: Arc<ReportCounts>) -> Self {
        Self {
            partitions: BTreeMap::new(),
            limit,
            reports,
        }
    }

    /// Fails if the client must be given up.
    pub(super) fn collect_reports(&mut self, now: Instant) -> Result<(), RDKafkaErrorCode> {
        let mut reports = self.reports.lock();
        for (number, partition) in &mut self.partitions {
            if let Some(count @ 1..) = reports.get_mut(number).map(std::mem::take) {
                partition.unreported -= count;
                partition.reported_at = Some(now);
            }
            if partition.unreported > 1 && partition.sent_at.is_some_and(|at| now - at >= STALL_MAX)
            {
                return Err(RDKafkaErrorCode::MessageTimedOut);
            }
        }
        Ok(())
    }

    /// Whether [`Self::admit`] would add held records to an empty flight.
    pub(super) fn can_release(&self) -> bool {
        let mut partitions = self.partitions.values();
        partitions.any(|one| one.unreported == 0 && !one.held.is_empty())
    }

    /// Leaves in the flight what the caller must send now, and keeps the rest for later flights.
    pub(super) fn admit(&mut self, flight: &mut RecordFlight, now: Instant) {
        self.hold_records(flight, now);
        self.release_records(flight, now);
        for (number, (records, _)) in &flight.loads {
            let partition = self.partitions.entry(*number).or_default();
            partition.unreported += records;
            partition.sent_at = Some(now);
        }
    }

    fn hold_records(&mut self, flight: &mut RecordFlight, now: Instant) {
        let loaded = flight.loads.len();
        flight.loads.retain(|number, (records, _)| {
            let partition = self.partitions.get(number);
            partition.is_none_or(|one| one.held.is_empty() && *records <= one.count_allowed(now))
        });
        if flight.loads.len() == loaded {
            return;
        }
        let is_held = |record: &mut QueuedRecord| !flight.loads.contains_key(&record.partition);
        for record in flight.records.extract_if(.., is_held) {
            let partition = self.partitions.entry(record.partition).or_default();
            partition.held.push_back(HeldRecord {
                sequence: record.sequence,
                headers: record.headers,
                key: flight.buffer[record.key].to_vec(),
                payload: flight.buffer[record.payload].to_vec(),
            });
        }
    }

    fn release_records(&mut self, flight: &mut RecordFlight, now: Instant) {
        for (&number, partition) in &mut self.partitions {
            for _ in 0..partition.count_allowed(now) {
                let fits = |held: &mut HeldRecord| {
                    let bytes = held.key.len() + held.payload.len() + WIRE_OVERHEAD_BYTES;
                    flight.reserve(number, bytes, self.limit)
                };
                let Some(held) = partition.held.pop_front_if(fits) else {
                    break;
                };
                let record = QueuedRecord {
                    sequence: held.sequence,
                    partition: number,
                    headers: held.headers,
                    key: flight.append(&held.key),
                    payload: flight.append(&held.payload),
                };
                flight.records.push(record);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_gets_one_record_after_a_silence_and_none_before_its_reports() {
        let limit = BatchLimit {
            records: 5,
            bytes: 100_000,
        };
        let mut gate = PartitionGate::new(limit, Arc::default());
        let began = Instant::now();
        // Each letter is a record. The capitals are of partition 1.
        let find_partition = |letter: u8| i32::from(letter.is_ascii_uppercase());
        for (seconds, reported, queued, expected) in [
            (0, "", "abAB", Some("abAB")),
            (1, "ab", "cCDE", Some("c")),
            (1, "cA", "dFGH", Some("d")),
            (1, "dB", "I", Some("CDEFG")),
            (9, "CDEFG", "", Some("HI")),
            (9, "HI", "efgJ", Some("Je")),
            (1_000, "J", "", Some("")),
            (1_000, "e", "h", Some("f")),
            (1_000, "f", "", Some("gh")),
            (1_299, "", "", Some("")),
            (1_300, "", "", None),
        ] {
            let now = began + Duration::from_secs(seconds);
            for letter in reported.bytes() {
                gate.reports.add_report(find_partition(letter));
            }
            let mut flight = RecordFlight::default();
            for letter in queued.bytes() {
                let record = QueuedRecord {
                    sequence: 0,
                    partition: find_partition(letter),
                    headers: OwnedHeaders::new(),
                    key: flight.append(b"key"),
                    payload: flight.append(&[letter]),
                };
                assert!(flight.reserve(record.partition, 1, limit));
                flight.records.push(record);
            }
            let sent = gate.collect_reports(now).ok().map(|()| {
                gate.admit(&mut flight, now);
                let records = flight.records.iter();
                String::from_iter(records.map(|one| char::from(flight.buffer[one.payload.start])))
            });
            assert_eq!(sent.as_deref(), expected, "{seconds} s, after {reported}");
        }
    }
}

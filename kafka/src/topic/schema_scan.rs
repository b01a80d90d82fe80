//! Searches a partition for the copy of a table schema.
//!
//! A copy is normally close to the records that use it, so the search reads growing windows around
//! a given offset until it finds the copy or has covered the partition.
//!
//! A reader without a registry also reads back to the producer's last repeat of its copies. Later
//! records rely on no older copy, so one search serves all tables of the partition.

use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message};
use tokio_util::sync::CancellationToken;
use walbraid_schemas::envelope::headers;
use walbraid_schemas::envelope::schema_copy::{
    COMPLETE_HEADER, Collector, HEADER_PREFIX, PartPosition, WantedSchema,
};
use walbraid_schemas::{Stop, StopKind};

use super::existence::watermarks;
use super::reader::RangeReader;
use crate::client::{self, LastError, Probe};
use crate::error::{Error, classify_call};

const FIRST_RADIUS_RECORDS: i64 = 256;
const RADIUS_GROWTH: i64 = 8;
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A producer without a registry repeats its copies at a fraction of this distance.
const RADIUS_BYTES_MAX: usize = 1 << 30;

/// A producer repeats its copies, or stops relying on them, within this time.
const REPEAT_AGE_MAX_MS: i64 = 11 * 60_000;

/// A partition to search. It connects only during a search.
#[derive(Clone)]
pub struct SchemaScan {
    config: ClientConfig,
    topic: String,
    partition: i32,
    /// Searched in turn if `partition` has no copy.
    others: Vec<i32>,
}

impl SchemaScan {
    /// `config` is that of a client that reads the partition.
    pub fn new(mut config: ClientConfig, topic: &str, partition: i32) -> Self {
        config.set("enable.partition.eof", "true");
        Self {
            config,
            topic: topic.to_owned(),
            partition,
            others: Vec::new(),
        }
    }

    /// Also searches these partitions.
    pub fn or_in(mut self, partitions: impl IntoIterator<Item = i32>) -> Self {
        self.others.extend(partitions);
        self
    }

    /// Searches for `fingerprint` around offset `near`, and returns every table seen on the way.
    /// Dropping the future ends the search.
    pub async fn find(&self, fingerprint: i64, near: i64) -> Result<Collector, Error> {
        let partitions = self.list_partitions();
        let wanted = WantedSchema {
            fingerprint,
            facts_id: None,
        };
        self.run(wanted, move |mut search| {
            for partition in partitions {
                search.read_around(partition, near, usize::MAX)?;
            }
            Ok(search.found)
        })
        .await
    }

    /// Searches near the record that needs a schema, and then near the partitions' ends. Returns
    /// every table seen on the way.
    pub async fn find_for_record(
        &self,
        wanted: WantedSchema,
        record: Option<PartPosition>,
    ) -> Result<Collector, Error> {
        let mut partitions = self.list_partitions();
        self.run(wanted, move |mut search| {
            if let Some(record) = record {
                search.needs_repeat = true;
                partitions.retain(|other| *other != record.partition);
                if !search.read_around(record.partition, record.offset, RADIUS_BYTES_MAX)? {
                    partitions.insert(0, record.partition);
                }
                search.needs_repeat = false;
            }
            for partition in partitions {
                search.read_around(partition, i64::MAX, RADIUS_BYTES_MAX)?;
            }
            Ok(search.found)
        })
        .await
    }

    fn list_partitions(&self) -> Vec<i32> {
        let mut partitions = vec![self.partition];
        partitions.extend(&self.others);
        partitions
    }

    async fn run(
        &self,
        wanted: WantedSchema,
        steps: impl FnOnce(CopySearch) -> KafkaResult<Collector> + Send + 'static,
    ) -> Result<Collector, Error> {
        let scan = self.clone();
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let search = move || -> KafkaResult<Collector> {
            let probe = client::create::<_, Probe>(&scan.config, LastError::default())?;
            steps(CopySearch {
                reader: RangeReader::new(probe, &scan.topic, READ_TIMEOUT).skipping_unreadable(),
                cancel,
                wanted,
                found: Collector::default(),
                needs_repeat: false,
            })
        };
        tokio::task::spawn_blocking(search)
            .await
            .map_err(|error| Stop::new(StopKind::Internal, format!("schema search: {error}")))?
            .map_err(|error| classify_call(&error, Some(&self.topic)))
    }
}

/// One search. Its steps block, and do nothing once it has what it needs.
struct CopySearch {
    reader: RangeReader<Probe>,
    cancel: CancellationToken,
    wanted: WantedSchema,
    found: Collector,
    /// The search goes on after the find, until it has read back to the last repeat.
    needs_repeat: bool,
}

impl CopySearch {
    fn read_ends(&self, partition: i32) -> KafkaResult<Range<i64>> {
        let client = self.reader.client();
        let (first, end) = watermarks(client, self.reader.topic(), partition, METADATA_TIMEOUT)?;
        Ok(first..end)
    }

    /// Reads growing windows. Each side grows until it has `radius_bytes`. Returns false if that
    /// limit has left later records unread.
    fn read_around(&mut self, partition: i32, near: i64, radius_bytes: usize) -> KafkaResult<bool> {
        let mut before = FIRST_RADIUS_RECORDS;
        let mut after = FIRST_RADIUS_RECORDS;
        while self.needs_repeat || !self.wanted.is_in(&self.found) {
            let ends = self.read_ends(partition)?;
            let near = near.min(ends.end).max(ends.start);
            let window = (near - before).max(ends.start)..near.saturating_add(after).min(ends.end);
            let bytes = match self.read_window(partition, window.clone(), near) {
                // Retention has deleted the window's start meanwhile.
                Err(_) if self.read_ends(partition)?.start > window.start => continue,
                bytes => bytes?,
            };
            let grows_before = window.start > ends.start && bytes[0] < radius_bytes;
            let grows_after =
                !self.wanted.is_in(&self.found) && window.end < ends.end && bytes[1] < radius_bytes;
            if !grows_before && !grows_after {
                return Ok(window.end == ends.end);
            }
            if grows_before {
                before = before.saturating_mul(RADIUS_GROWTH);
            }
            if grows_after {
                after = after.saturating_mul(RADIUS_GROWTH);
            }
        }
        Ok(true)
    }

    /// Returns the bytes that were searched before `near`, and from it on.
    fn read_window(
        &mut self,
        partition: i32,
        window: Range<i64>,
        near: i64,
    ) -> KafkaResult<[usize; 2]> {
        let mut bytes = [0; 2];
        let read_until = if self.needs_repeat {
            near
        } else {
            window.start
        };
        let mut detector = RepeatDetector::default();
        self.reader.assign([(partition, window)], false)?;
        while let Some(record) = self.reader.next_blocking(&self.cancel)? {
            bytes[usize::from(record.offset() >= near)] += record.payload_len();
            let has_piece = collect_copies(&record, &mut self.found);
            if self.needs_repeat && record.offset() <= near {
                self.needs_repeat = !detector.covers_repeat(&record, has_piece);
            }
            // A repeat is read to its end, because its other tables are needed next.
            if !has_piece && record.offset() >= read_until && self.wanted.is_in(&self.found) {
                break;
            }
        }
        while let Ok(Some(record)) = self.reader.next_fetched() {
            collect_copies(&record, &mut self.found);
        }
        self.reader.client().unassign()?;
        Ok(bytes)
    }
}

/// Follows a window from its start.
#[derive(Default)]
struct RepeatDetector {
    first_written_ms: Option<i64>,
    /// A record had no piece, so the window has all of any later repeat.
    has_gap: bool,
}

impl RepeatDetector {
    /// Whether the records from this one on rely on no copy before the window.
    fn covers_repeat(&mut self, record: &BorrowedMessage<'_>, has_piece: bool) -> bool {
        let written_ms = record.timestamp().to_millis().unwrap_or_default();
        let age_ms = written_ms.saturating_sub(*self.first_written_ms.get_or_insert(written_ms));
        self.has_gap |= !has_piece;
        age_ms > REPEAT_AGE_MAX_MS
            || client::read_headers(record).any(|(name, value)| {
                (name == COMPLETE_HEADER && has_piece && self.has_gap)
                    || (name == headers::KIND && value == b"claim")
            })
    }
}

/// Returns whether the record has a piece of a copy.
fn collect_copies(record: &BorrowedMessage<'_>, found: &mut Collector) -> bool {
    let mut has_piece = false;
    if record.key().is_some_and(headers::is_key) {
        for (name, value) in client::read_headers(record) {
            has_piece |= name.starts_with(HEADER_PREFIX);
            found.offer(name, value);
        }
    }
    has_piece
}

#[cfg(test)]
mod tests;

//! Searches a partition for the copy of a table schema.
//!
//! A copy is normally close to the records that use it, so the search reads growing windows around
//! a given offset until it finds the copy or has covered the partition.
//!
//! Pieces of a copy can follow the record that needs them, up to the heartbeats directly after its
//! link. A copy is overdue once a later record has no piece.

use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message};
use tokio_util::sync::CancellationToken;
use walbraid_schemas::schema_copy::{Collector, HEADER_PREFIX, PartPosition, WantedSchema};
use walbraid_schemas::{Body, Lsn, Stop, StopKind, envelope, frame, headers};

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
const READ_AHEAD_MIN: Duration = Duration::from_millis(500);

/// How long a search waits for the next record of an unfinished copy, and how often it looks.
const PRODUCER_WAIT: Duration = Duration::from_secs(10);
const PRODUCER_POLL: Duration = Duration::from_millis(50);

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
    /// every table seen on the way, or `None` if the producer has yet to write the copy.
    #[doc(hidden)]
    pub async fn find_for_record(
        &self,
        wanted: WantedSchema,
        record: Option<PartPosition>,
    ) -> Result<Option<Collector>, Error> {
        let mut partitions = self.list_partitions();
        self.run(wanted, move |mut search| {
            search.reads_ahead = true;
            let mut is_overdue = true;
            if let Some(record) = record {
                partitions.retain(|other| *other != record.partition);
                if !search.read_around(record.partition, record.offset, RADIUS_BYTES_MAX)? {
                    partitions.insert(0, record.partition);
                }
                is_overdue = search.follow_link(record)?;
            }
            for partition in partitions {
                search.read_around(partition, i64::MAX, RADIUS_BYTES_MAX)?;
            }
            Ok((is_overdue || wanted.is_in(&search.found)).then_some(search.found))
        })
        .await
    }

    /// Waits some seconds for a copy that [`Self::find_for_record`] found unwritten. Returns
    /// whether another search would have another result.
    #[doc(hidden)]
    pub async fn await_copy(
        &self,
        wanted: WantedSchema,
        record: PartPosition,
    ) -> Result<bool, Error> {
        self.run(wanted, move |mut search| search.follow_link(record))
            .await
    }

    fn list_partitions(&self) -> Vec<i32> {
        let mut partitions = vec![self.partition];
        partitions.extend(&self.others);
        partitions
    }

    async fn run<T: Send + 'static>(
        &self,
        wanted: WantedSchema,
        steps: impl FnOnce(CopySearch) -> KafkaResult<T> + Send + 'static,
    ) -> Result<T, Error> {
        let scan = self.clone();
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let search = move || -> KafkaResult<T> {
            let probe = client::create::<_, Probe>(&scan.config, LastError::default())?;
            steps(CopySearch {
                reader: RangeReader::new(probe, &scan.topic, READ_TIMEOUT).skipping_unreadable(),
                cancel,
                wanted,
                found: Collector::default(),
                reads_ahead: false,
            })
        };
        tokio::task::spawn_blocking(search)
            .await
            .map_err(|error| Stop::new(StopKind::Internal, format!("schema search: {error}")))?
            .map_err(|error| classify_call(&error, Some(&self.topic)))
    }
}

/// One search. Its steps block, and do nothing once the schema is found.
struct CopySearch {
    reader: RangeReader<Probe>,
    cancel: CancellationToken,
    wanted: WantedSchema,
    found: Collector,
    /// Whether to fetch more of a window after the find, for the tables that are needed next.
    reads_ahead: bool,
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
        while !self.wanted.is_in(&self.found) {
            let ends = self.read_ends(partition)?;
            let near = near.min(ends.end).max(ends.start);
            let window = (near - before).max(ends.start)..near.saturating_add(after).min(ends.end);
            let bytes = match self.read_window(partition, window.clone(), near) {
                // Retention has deleted the window's start meanwhile.
                Err(_) if self.read_ends(partition)?.start > window.start => continue,
                bytes => bytes?,
            };
            let grows_before = window.start > ends.start && bytes[0] < radius_bytes;
            let grows_after = window.end < ends.end && bytes[1] < radius_bytes;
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
        let began = Instant::now();
        let mut bytes = [0; 2];
        self.reader.assign([(partition, window)], false)?;
        while !self.wanted.is_in(&self.found)
            && let Some(record) = self.reader.next_blocking(&self.cancel)?
        {
            bytes[usize::from(record.offset() >= near)] += record.payload_len();
            collect_copies(&record, &mut self.found);
        }
        // Each search of this window gets twice as far, so a few serve any number of tables.
        let deadline = Instant::now() + began.elapsed().max(READ_AHEAD_MIN);
        while self.reads_ahead
            && Instant::now() < deadline
            && let Ok(Some(record)) = self.reader.next_blocking(&self.cancel)
        {
            collect_copies(&record, &mut self.found);
        }
        while let Ok(Some(record)) = self.reader.next_fetched() {
            collect_copies(&record, &mut self.found);
        }
        self.reader.client().unassign()?;
        Ok(bytes)
    }

    /// Reads on from a part until the copy is found or overdue. Returns false if no record arrives
    /// for [`PRODUCER_WAIT`] before that.
    fn follow_link(&mut self, part: PartPosition) -> KafkaResult<bool> {
        // The copy's first pieces can precede the part.
        let mut next = part.offset - FIRST_RADIUS_RECORDS;
        let mut read_at = Instant::now();
        let mut is_decided = self.wanted.is_in(&self.found);
        while !is_decided && read_at.elapsed() < PRODUCER_WAIT && !self.cancel.is_cancelled() {
            let ends = self.read_ends(part.partition)?;
            let unread = next.max(ends.start)..ends.end;
            if unread.is_empty() {
                std::thread::sleep(PRODUCER_POLL);
                continue;
            }
            self.reader.assign([(part.partition, unread)], false)?;
            while !is_decided && let Some(record) = self.reader.next_blocking(&self.cancel)? {
                is_decided = if collect_copies(&record, &mut self.found) {
                    self.wanted.is_in(&self.found)
                } else {
                    record.offset() > part.offset && is_past_link(&record, part.commit_lsn)
                };
            }
            self.reader.client().unassign()?;
            next = ends.end;
            read_at = Instant::now();
        }
        Ok(is_decided)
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

/// Whether the record's producer had finished the link at `commit_lsn`. A claim does not show that,
/// because its producer repeats an unfinished link, with the copies.
fn is_past_link(record: &BorrowedMessage<'_>, commit_lsn: Lsn) -> bool {
    let Ok((_, datum)) = frame::split(record.payload().unwrap_or_default()) else {
        return false;
    };
    let decoded = envelope::decode_with_lanes(&datum.to_vec().into());
    decoded.is_ok_and(|(envelope, _)| match &envelope.body {
        Body::Heartbeat(_) => envelope.end_lsn > commit_lsn,
        Body::Part(part) => part.commit_lsn > commit_lsn,
        Body::Claim(_) | Body::Notice(_) => false,
    })
}

#[cfg(test)]
mod tests;

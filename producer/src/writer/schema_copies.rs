//! Decides which records carry copies of table schemas in their headers.
//!
//! A schema is copied at its first use in a claim. Retention deletes old copies, so the schemas
//! used during an interval are copied again at its end.
//!
//! Without a registry, readers depend on that repeat. The caller then times it by [`RepeatLimits`],
//! between links. A schema that is no longer used is repeated once, so an idle lane gets no copies.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use walbraid_decode::encoder::RECORD_BYTES_MIN;
use walbraid_schemas::TableRef;
use walbraid_schemas::envelope::schema_copy;

use crate::log::earlier_copies::SchemaTexts;

const INTERVAL: Duration = Duration::from_secs(600);
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// An interval also ends after this many bytes, or so many times the size of its copies.
const INTERVAL_BYTES: usize = 16 << 20;
const INTERVAL_BYTES_PER_COPIED_BYTE: usize = 32;

/// Retention keeps at least this many intervals.
const RETAINED_INTERVALS: u64 = 4;

/// One piece always fits into a heartbeat.
const PIECE_BYTES: usize = RECORD_BYTES_MIN / 2;

/// The lengths of a header's name and value, as Kafka encodes them.
const HEADER_OVERHEAD_BYTES: usize = 8;

/// The longest interval that a topic's retention allows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RepeatLimits {
    interval: Duration,
    bytes: usize,
}

impl RepeatLimits {
    /// A negative retention is unlimited.
    pub(crate) fn new(retention_ms: i64, retention_bytes: i64) -> Self {
        let share = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX) / RETAINED_INTERVALS;
        Self {
            interval: Duration::from_millis(share(retention_ms)).clamp(INTERVAL_MIN, INTERVAL),
            bytes: usize::try_from(share(retention_bytes)).unwrap_or(usize::MAX),
        }
    }
}

/// The schemas of one claim in one lane.
pub(crate) struct SchemaCopies {
    record_bytes_max: usize,
    /// `None` if the stream has a registry.
    limits: Option<RepeatLimits>,
    /// By [`derive_key`].
    schemas: HashMap<TableRef, CopiedSchema>,
    /// Headers that wait for a record with room.
    queue: VecDeque<(String, Vec<u8>)>,
    repeat_at: Instant,
    /// The size of this interval's records, and of the schemas that they use.
    written_bytes: usize,
    used_bytes: usize,
    has_inherited: bool,
}

struct CopiedSchema {
    texts: SchemaTexts,
    is_copied: bool,
    is_used: bool,
}

/// A copy has facts only under a negative id, so other ids of a fingerprint share one.
fn derive_key(table: TableRef) -> TableRef {
    TableRef {
        schema_id: table.schema_id.min(0),
        ..table
    }
}

fn enqueue(queue: &mut VecDeque<(String, Vec<u8>)>, texts: &SchemaTexts) {
    for text in texts.iter() {
        queue.extend(schema_copy::headers(text, PIECE_BYTES));
    }
}

impl SchemaCopies {
    pub(crate) fn new(record_bytes_max: usize, limits: Option<RepeatLimits>, now: Instant) -> Self {
        Self {
            record_bytes_max,
            limits,
            schemas: HashMap::new(),
            queue: VecDeque::new(),
            repeat_at: now + limits.map_or(INTERVAL, |limits| limits.interval),
            written_bytes: 0,
            used_bytes: 0,
            has_inherited: false,
        }
    }

    /// Adds a schema that later records may use.
    pub(crate) fn add(&mut self, table: TableRef, texts: SchemaTexts) {
        let schema = CopiedSchema {
            texts,
            is_copied: false,
            is_used: false,
        };
        self.schemas.entry(derive_key(table)).or_insert(schema);
    }

    /// Queues the schemas that earlier claims did not repeat.
    pub(crate) fn inherit(&mut self, schemas: &[SchemaTexts], now: Instant) {
        self.has_inherited = true;
        for texts in schemas {
            enqueue(&mut self.queue, texts);
            self.repeat_at = now;
        }
    }

    /// Queues the copies that are due with a record that uses `tables`.
    pub(crate) fn schedule(&mut self, tables: &[TableRef], now: Instant) {
        if self.limits.is_none() && now >= self.repeat_at {
            self.repeat(now);
        }
        for table in tables {
            if let Some(schema) = self.schemas.get_mut(&derive_key(*table))
                && !std::mem::replace(&mut schema.is_used, true)
            {
                self.used_bytes += schema.texts.iter().map(String::len).sum::<usize>();
                if !std::mem::replace(&mut schema.is_copied, true) {
                    enqueue(&mut self.queue, &schema.texts);
                }
            }
        }
    }

    /// Ends the interval, and queues the schemas that were used in it.
    pub(crate) fn repeat(&mut self, now: Instant) {
        self.repeat_at = now + self.limits.map_or(INTERVAL, |limits| limits.interval);
        self.written_bytes = 0;
        self.used_bytes = 0;
        for schema in self.schemas.values_mut() {
            schema.is_copied = std::mem::take(&mut schema.is_used);
            if schema.is_copied {
                enqueue(&mut self.queue, &schema.texts);
            }
        }
    }

    /// When the caller must end the interval. `None` if the stream has a registry.
    pub(crate) fn repeat_due(&self) -> Option<Instant> {
        self.limits.map(|_| self.repeat_at)
    }

    /// Whether the caller must end the interval now, for its time or its bytes.
    pub(crate) fn is_repeat_due(&self, now: Instant) -> bool {
        self.limits.is_some_and(|limits| {
            let bytes = INTERVAL_BYTES.max(self.used_bytes * INTERVAL_BYTES_PER_COPIED_BYTE);
            now >= self.repeat_at || self.written_bytes > bytes.min(limits.bytes)
        })
    }

    /// Adds a record to the interval's bytes.
    pub(crate) fn count_record(&mut self, bytes: usize) {
        self.written_bytes += bytes;
    }

    /// Whether every schema in the lane has been copied after its last use, under any claim.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_inherited && self.used_bytes == 0 && self.queue.is_empty()
    }

    /// Takes the queued headers that fit into a record beside its payload.
    pub(crate) fn take(&mut self, payload_bytes: usize) -> Vec<(String, Vec<u8>)> {
        let count = self.count_fitting(payload_bytes);
        self.queue.drain(..count).collect()
    }

    pub(crate) fn count_fitting(&self, payload_bytes: usize) -> usize {
        let mut bytes = payload_bytes;
        let fitting = self.queue.iter().take_while(|(name, value)| {
            bytes += name.len() + value.len() + HEADER_OVERHEAD_BYTES;
            bytes <= self.record_bytes_max
        });
        fitting.count()
    }

    /// How many queued headers must be written no later than the next part with tables.
    pub(crate) fn count_required(&self) -> usize {
        self.limits.map_or(0, |_| self.queue.len())
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_copied_before_and_after_its_uses() {
        let (start, table) = (
            Instant::now(),
            TableRef {
                schema_id: 1,
                fingerprint: 1,
            },
        );
        let mut copies = SchemaCopies::new(RECORD_BYTES_MIN, None, start);
        copies.add(table, ["x".repeat(PIECE_BYTES)].into());
        let mut record = |tables: &[TableRef], intervals: u32, payload_bytes| {
            copies.schedule(tables, start + INTERVAL * intervals);
            copies.take(payload_bytes).len()
        };
        assert_eq!(record(&[], 0, 100), 0, "unused");
        assert_eq!(record(&[table], 0, RECORD_BYTES_MIN), 0, "no room");
        assert_eq!(record(&[], 0, 100), 1, "first use");
        assert_eq!(record(&[table], 0, 100), 0, "copied recently");
        assert_eq!(record(&[], 1, 100), 1, "used in the last interval");
        assert_eq!(record(&[], 2, 100), 0, "idle");
        assert_eq!(record(&[table], 2, 100), 1, "used again");
    }

    #[test]
    fn an_interval_ends_within_a_quarter_of_the_retention() {
        let start = Instant::now();
        for (retention_ms, retention_bytes, elapsed_ms, bytes, is_due) in [
            (-1, -1, 599_999, INTERVAL_BYTES, false),
            (-1, -1, 600_000, 0, true),
            (-1, -1, 0, INTERVAL_BYTES + 1, true),
            (8_000, 4_000, 1_999, 1_000, false),
            (8_000, 4_000, 2_000, 0, true),
            (8_000, 4_000, 0, 1_001, true),
            (0, 0, 0, 0, false),
        ] {
            let limits = RepeatLimits::new(retention_ms, retention_bytes);
            let mut copies = SchemaCopies::new(RECORD_BYTES_MIN, Some(limits), start);
            copies.count_record(bytes);
            let now = start + Duration::from_millis(elapsed_ms);
            assert_eq!(
                copies.is_repeat_due(now),
                is_due,
                "{limits:?}, {elapsed_ms} ms, {bytes} bytes"
            );
        }
    }

    #[test]
    fn superseded_facts_and_inherited_schemas_are_repeated_once() {
        let now = Instant::now();
        let mut copies = SchemaCopies::new(RECORD_BYTES_MIN, Some(RepeatLimits::new(-1, -1)), now);
        for schema_id in [-7, -8] {
            let table = TableRef {
                schema_id,
                fingerprint: 1,
            };
            copies.add(
                table,
                [format!("facts {schema_id}"), "plain".to_owned()].into(),
            );
            copies.schedule(&[table], now);
            assert_eq!(copies.take(0).len(), 2, "first use");
        }
        copies.repeat(now);
        assert_eq!(copies.take(0).len(), 4);
        assert!(!copies.is_complete(), "earlier claims are unknown");
        copies.inherit(&[["earlier".to_owned()].into()], now);
        assert!(copies.is_repeat_due(now) && !copies.is_complete());
        for headers in [1, 0] {
            copies.repeat(now);
            assert_eq!(copies.take(0).len(), headers);
            assert!(copies.is_complete());
        }
    }
}

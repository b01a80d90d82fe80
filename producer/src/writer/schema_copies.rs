//! Decides which records carry copies of table schemas in their headers.
//!
//! A schema is copied at its first use in a claim. Retention deletes old copies, so the schemas
//! used during an interval are copied again at its end.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use walbraid_decode::encoder::RECORD_BYTES_MIN;
use walbraid_schemas::{TableRef, schema_copy};

const INTERVAL: Duration = Duration::from_secs(600);

/// One piece always fits into a heartbeat.
const PIECE_BYTES: usize = RECORD_BYTES_MIN / 2;

/// The lengths of a header's name and value, as Kafka encodes them.
const HEADER_OVERHEAD_BYTES: usize = 8;

/// The schemas of one claim.
pub(crate) struct SchemaCopies {
    record_bytes_max: usize,
    /// By fingerprint.
    schemas: HashMap<i64, CopiedSchema>,
    /// Headers that wait for a record with room.
    queue: VecDeque<(String, Vec<u8>)>,
    repeat_at: Instant,
}

struct CopiedSchema {
    text: Arc<str>,
    is_copied: bool,
    is_used: bool,
}

impl SchemaCopies {
    pub(crate) fn new(record_bytes_max: usize, now: Instant) -> Self {
        Self {
            record_bytes_max,
            schemas: HashMap::new(),
            queue: VecDeque::new(),
            repeat_at: now + INTERVAL,
        }
    }

    /// Adds a schema that later records may use.
    pub(crate) fn add(&mut self, table: TableRef, text: Arc<str>) {
        let schema = CopiedSchema {
            text,
            is_copied: false,
            is_used: false,
        };
        self.schemas.entry(table.fingerprint).or_insert(schema);
    }

    /// Queues the copies that are due with a record that uses `tables`.
    pub(crate) fn schedule(&mut self, tables: &[TableRef], now: Instant) {
        if now >= self.repeat_at {
            self.repeat_at = now + INTERVAL;
            for schema in self.schemas.values_mut() {
                schema.is_copied = std::mem::take(&mut schema.is_used);
                if schema.is_copied {
                    self.queue
                        .extend(schema_copy::headers(&schema.text, PIECE_BYTES));
                }
            }
        }
        for table in tables {
            if let Some(schema) = self.schemas.get_mut(&table.fingerprint) {
                schema.is_used = true;
                if !std::mem::replace(&mut schema.is_copied, true) {
                    self.queue
                        .extend(schema_copy::headers(&schema.text, PIECE_BYTES));
                }
            }
        }
    }

    /// Takes the queued headers that fit into a record beside its payload.
    pub(crate) fn take(&mut self, payload_bytes: usize) -> Vec<(String, Vec<u8>)> {
        let mut bytes = payload_bytes;
        let fitting = self.queue.iter().take_while(|(name, value)| {
            bytes += name.len() + value.len() + HEADER_OVERHEAD_BYTES;
            bytes <= self.record_bytes_max
        });
        let count = fitting.count();
        self.queue.drain(..count).collect()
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
        let mut copies = SchemaCopies::new(RECORD_BYTES_MIN, start);
        copies.add(table, "x".repeat(PIECE_BYTES).into());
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
}

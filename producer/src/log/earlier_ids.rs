//! Reads the schema ids that earlier claims have used, backwards from the end of the lanes.
//!
//! The ids only save requests, so a read may fail or end early. The registry decides whether they
//! are still valid.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::message::{BorrowedMessage, Message};
use tokio_util::sync::CancellationToken;
use walbraid_schemas::{Body, Incarnation, TableRef};

use crate::log::reader::{self, LaneReader};

/// The records of each read, over all lanes.
const WINDOW_RECORDS: [i64; 4] = [2_048, 8_192, 16_384, 32_768];
/// A read that reaches one of these limits is the last.
const WINDOW_BYTES_MAX: usize = 16 << 20;
const WINDOW_TIME: Duration = Duration::from_secs(2);

/// The tables in records, by claim number and partition.
type TablesByClaim = BTreeMap<(i64, i32), HashSet<TableRef>>;

/// Reads the records that precede a claim.
pub(crate) struct EarlierIdReader {
    reader: Arc<LaneReader>,
    incarnation: Incarnation,
    /// By partition.
    unread: BTreeMap<i32, Range<i64>>,
    reads: usize,
}

impl EarlierIdReader {
    pub(crate) fn new(
        reader: Arc<LaneReader>,
        incarnation: Incarnation,
        unread: BTreeMap<i32, Range<i64>>,
    ) -> Self {
        Self {
            reader,
            incarnation,
            unread,
            reads: 0,
        }
    }

    /// The tables of each claim in the next older records.
    pub(crate) async fn read_window(&mut self) -> Vec<HashSet<TableRef>> {
        let ranges = self.take_ranges();
        let incarnation = self.incarnation;
        let tables = Arc::new(Mutex::new(TablesByClaim::new()));
        let shared = Arc::clone(&tables);
        let is_full = CancellationToken::new();
        let full = is_full.clone();
        let keep = move |bytes: &mut usize, record: &BorrowedMessage<'_>| {
            if let Some((found, _)) = reader::decode(record)
                && found.envelope.incarnation == incarnation
                && let Body::Part(part) = &found.envelope.body
            {
                let mut tables = shared.lock().unwrap_or_else(PoisonError::into_inner);
                let claim = (found.envelope.claim_offset, record.partition());
                tables.entry(claim).or_default().extend(&part.tables);
            }
            *bytes += record.payload_len();
            if *bytes > WINDOW_BYTES_MAX {
                full.cancel();
            }
        };
        let reading = is_full.run_until_cancelled(self.reader.read_records(ranges, 0, keep));
        let result = tokio::time::timeout(WINDOW_TIME, reading).await;
        if !matches!(result, Ok(Some(Ok(_)))) {
            self.unread.clear();
        }
        let mut tables = tables.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *tables).into_values().rev().collect()
    }

    fn take_ranges(&mut self) -> BTreeMap<i32, Range<i64>> {
        let records = WINDOW_RECORDS.get(self.reads).copied().unwrap_or(0);
        let records = records / self.unread.len().max(1) as i64;
        self.reads += 1;
        let mut ranges = BTreeMap::new();
        for (partition, unread) in &mut self.unread {
            let start = unread.start.max(unread.end - records);
            ranges.insert(*partition, start..unread.end);
            unread.end = start;
        }
        ranges
    }
}

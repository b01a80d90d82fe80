//! Translates progress in a bundle's merged chain back into the progress of its lanes.
//!
//! The engine sees one chain. The reader records here which lane each link came from, a worker
//! looks up the progress rows of its unit, and the flusher retires the links that are durable.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use walbraid_schemas::chain::Position;
use walbraid_schemas::chain::merge::Source;
use walbraid_schemas::{LinkKind, Lsn, Part};

/// The durable progress of one lane.
#[derive(Clone, Debug)]
pub struct LaneProgress {
    pub number: u32,
    /// The id of the lane's row.
    pub lane_id: i32,
    pub position: Position,
    /// At the takeover, the lane was known to have no further link up to here.
    pub quiet_until: Lsn,
    /// The offset of the record at `position`, if it was applied in this epoch.
    pub offset: Option<i64>,
    pub commit_time_us: Option<i64>,
    pub transactions: i64,
    /// The metric of the lane's durable transactions.
    pub transaction_counter: Counter,
}

/// A link that is not known to be durable.
struct PendingLink {
    /// The offset of its last record in the merged chain.
    merged_offset: i64,
    input: usize,
    offset: i64,
    commit_lsn: Lsn,
    commit_time_us: i64,
    position: Position,
    is_transaction: bool,
    /// Whether a unit included it. The engine may drop a link that holds only messages.
    is_written: bool,
}

#[derive(Default)]
struct ProgressEntries {
    lanes: Vec<LaneProgress>,
    links: VecDeque<PendingLink>,
    /// The input of the last part that was read.
    last_input: Option<usize>,
    /// The merged offsets at which units start.
    unit_starts: BTreeSet<i64>,
    /// The partitions and offsets that may be committed.
    acknowledged: Vec<(i32, i64)>,
}

/// The progress of a bundle's lanes in one epoch. Clones share it.
#[derive(Clone)]
pub struct LaneProgressMap(Arc<Mutex<ProgressEntries>>);

impl LaneProgressMap {
    /// A ledger of these lanes, in the order of the merge's inputs.
    pub fn new(lanes: Vec<LaneProgress>) -> Self {
        Self(Arc::new(Mutex::new(ProgressEntries {
            lanes,
            ..ProgressEntries::default()
        })))
    }

    fn lock(&self) -> MutexGuard<'_, ProgressEntries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The durable progress of each lane.
    pub fn lanes(&self) -> Vec<LaneProgress> {
        self.lock().lanes.clone()
    }

    /// Whether a link has become durable in this epoch.
    pub fn has_advanced(&self) -> bool {
        self.lock().lanes.iter().any(|lane| lane.offset.is_some())
    }

    /// Records a part that left the merge.
    pub fn read<T>(&self, merged_offset: i64, part: &Part, source: &Source<T>) {
        let mut entries = self.lock();
        entries.last_input = Some(source.input);
        entries
            .links
            .extend(source.position.map(|position| PendingLink {
                merged_offset,
                input: source.input,
                offset: source.offset,
                commit_lsn: part.commit_lsn,
                commit_time_us: part.commit_time_us,
                position,
                is_transaction: !matches!(
                    part.kind,
                    LinkKind::Prepare | LinkKind::RollbackPrepared
                ),
                is_written: false,
            }));
    }

    /// Records a unit, by the first offset of each transaction, before a worker receives it.
    pub fn begin_unit(&self, mut offsets: impl Iterator<Item = i64>) {
        let mut entries = self.lock();
        entries.unit_starts.extend(offsets.next());
        for inner in offsets {
            entries.unit_starts.remove(&inner);
        }
    }

    /// The progress rows of the unit that ends at `merged_offset`: lane id and position.
    pub fn progress_rows(&self, merged_offset: i64) -> Vec<(i32, Position)> {
        let entries = &mut *self.lock();
        let start = entries.unit_starts.range(..=merged_offset).next_back();
        let index = |offset| {
            entries
                .links
                .partition_point(|one| one.merged_offset < offset)
        };
        let unit = index(start.copied().unwrap_or_default())..index(merged_offset + 1);
        let mut rows: Vec<(i32, Position)> = Vec::new();
        for link in entries.links.range_mut(unit).rev() {
            link.is_written = true;
            let lane_id = entries.lanes[link.input].lane_id;
            if rows.iter().all(|(id, _)| *id != lane_id) {
                rows.push((lane_id, link.position));
            }
        }
        rows
    }

    /// The lane id and the position of the link whose last record has this offset.
    pub fn link_position(&self, merged_offset: i64) -> Option<(i32, Position)> {
        let entries = self.lock();
        let link = (entries.links.iter()).find(|link| link.merged_offset == merged_offset)?;
        Some((entries.lanes[link.input].lane_id, link.position))
    }

    /// Retires the links that end at or below `lsn`, which the subscriber has flushed.
    pub fn flushed(&self, lsn: Lsn) {
        let entries = &mut *self.lock();
        let mut retired = -1;
        while let Some(link) = entries
            .links
            .pop_front_if(|one| one.position.end_lsn <= lsn)
        {
            retired = link.merged_offset;
            if !link.is_written {
                continue;
            }
            let lane = &mut entries.lanes[link.input];
            lane.position = link.position;
            lane.offset = Some(link.offset);
            lane.commit_time_us = Some(link.commit_time_us).filter(|time| *time != 0);
            lane.transactions += i64::from(link.is_transaction);
            let transactions = u64::from(link.is_transaction);
            lane.transaction_counter.inc_by(transactions);
        }
        entries.unit_starts = entries.unit_starts.split_off(&(retired + 1));
    }

    /// Allows the offsets of the retired links to be committed.
    pub fn acknowledge(&self) {
        let entries = &mut *self.lock();
        let offset = |lane: &LaneProgress| Some((lane.number.cast_signed(), lane.offset?));
        entries.acknowledged = entries.lanes.iter().filter_map(offset).collect();
    }

    /// The partitions and offsets that may be committed.
    pub fn offsets(&self) -> Vec<(i32, i64)> {
        self.lock().acknowledged.clone()
    }

    /// The commit LSN of the oldest link that is not durable.
    pub fn oldest_pending(&self) -> Option<Lsn> {
        self.lock().links.front().map(|link| link.commit_lsn)
    }

    /// The lane of the first link after `applied`, which may still be arriving.
    pub fn lane_after(&self, applied: Lsn) -> Option<u32> {
        let entries = self.lock();
        let link = (entries.links.iter()).find(|link| link.position.end_lsn > applied);
        let input = link.map(|link| link.input).or(entries.last_input)?;
        Some(entries.lanes[input].number)
    }
}

//! One lane of a transaction reader: finds its start, and feeds its records to the merge.

use walbraid_schemas::chain::merge::{Merge, Refused};
use walbraid_schemas::chain::{self, Position};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::inventory::{Inventory, InventoryUpdate, Reassembler};
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Part, Stop, StopKind};

use super::Start;
use super::partition::{PartitionReader, single_lane};
use super::position::{LanePosition, truncated};
use crate::error::Failure;
use crate::log::seek::{self, SeekFallback};
use crate::log::table_cache::Tables;

pub(super) struct LaneReader {
    partition: PartitionReader,
    incarnation: Incarnation,
    /// The end of the link before the first record that starts a link or is a heartbeat.
    pub(super) first: Option<Lsn>,
    /// The first layout with the highest number of lanes that a record has announced.
    pub(super) layout: Layout,
    pub(super) position: LanePosition,
    /// Whether a gap before the first record is an error.
    is_resumed: bool,
    /// Set if reading resumed after a link.
    resumed: Option<ResumedStart>,
    reassembler: Reassembler,
    /// The last two inventories that were read and not taken.
    pub(super) inventories: Vec<Inventory>,
    /// The inventory that the next delta applies to.
    pub(super) base: Option<Inventory>,
    /// Whether a whole inventory has been read, and every delta since then has completed it.
    is_base_current: bool,
    /// A delta did not complete such an inventory, and nobody has been told.
    pub(super) has_inventory_gap: bool,
}

/// Where reading resumed, and the earlier offsets to try if that was too late.
struct ResumedStart {
    position: Position,
    start: seek::Start,
    fallback: SeekFallback,
}

impl LaneReader {
    pub(super) fn new(
        partition: PartitionReader,
        incarnation: Incarnation,
        position: LanePosition,
        is_resumed: bool,
    ) -> Self {
        Self {
            partition,
            incarnation,
            first: None,
            layout: single_lane(),
            position,
            is_resumed,
            resumed: None,
            reassembler: Reassembler::default(),
            inventories: Vec::new(),
            base: None,
            is_base_current: false,
            has_inventory_gap: false,
        }
    }

    /// For a new lane that may be older than its layout. Its expired records can have had links.
    pub(super) fn forget_expired_start(&mut self) {
        if self.partition.offsets.start > 0 {
            self.position = LanePosition::Unread {
                empty_until: Lsn::INVALID,
            };
        }
    }

    /// The whole inventory after `update`, if it is known.
    fn complete_inventory(&mut self, update: InventoryUpdate) -> Option<Inventory> {
        let taken = self.base.as_ref().map(|base| base.taken);
        match update {
            InventoryUpdate::Whole(whole) => {
                if taken <= Some(whole.taken) {
                    (self.base, self.is_base_current) = (Some((*whole).clone()), true);
                }
                Some(*whole)
            }
            InventoryUpdate::Delta(delta) if Some(delta.after.taken) <= taken => None,
            InventoryUpdate::Delta(delta) => {
                let base = self.base.as_mut().filter(|base| delta.follows(base));
                if base.is_some_and(|base| delta.apply(base)) {
                    return self.base.clone();
                }
                self.has_inventory_gap |= std::mem::take(&mut self.is_base_current);
                None
            }
        }
    }

    /// Starts at `start`, which is at or before the link that ends at `position`.
    pub(super) fn seek_after(
        &mut self,
        position: Position,
        start: seek::Start,
        follows: bool,
    ) -> Result<(), Failure> {
        self.first = Some(position.end_lsn);
        self.resumed = Some(ResumedStart {
            position,
            start,
            fallback: SeekFallback::default(),
        });
        self.partition.seek(start.offset, follows)
    }

    /// Gives the merge this lane's position before its first record.
    pub(super) fn place(&self, merge: &mut Merge<()>, input: usize, start: Lsn) {
        let (position, start) = match &self.resumed {
            Some(resumed) => (resumed.position, resumed.start.in_chain()),
            None => {
                let before = Lsn(start.0.saturating_sub(1));
                (
                    Position::start(self.incarnation, before),
                    chain::Start::LogStart,
                )
            }
        };
        merge.set_input(input, position, start);
    }

    /// Searches for `start`, in a lane without a position.
    pub(super) async fn seek_start(&mut self, start: Start, follows: bool) -> Result<(), Failure> {
        let (partition, incarnation) = (&mut self.partition, self.incarnation);
        let (first, end) = (partition.offsets.start, partition.offsets.end);
        let offset = match start {
            Start::Recent(records) => first.max(end - i64::from(records)),
            Start::After(_) | Start::End => unreachable!("the reader turns these into an LSN"),
            Start::Lsn(lsn) => partition.search_lsn(incarnation, lsn).await?,
        };
        partition.seek(offset, follows)
    }

    /// Reads until this input of the merge is full or the lane has no more records.
    pub(super) async fn fill(
        &mut self,
        merge: &mut Merge<()>,
        input: usize,
        start: Lsn,
        tables: &mut Tables,
    ) -> Result<(), Failure> {
        while merge.wants(input)
            && let Some(record) = self.partition.read().await?
        {
            tables.collect_headers(&record.schema_headers);
            let envelope = record.envelope;
            if envelope.incarnation != self.incarnation {
                if record.offset >= self.partition.offsets.end && envelope.claim_offset == NO_CLAIM
                {
                    let stop = Stop::new(StopKind::Incarnation, "the stream has been recreated");
                    return Err(Failure::Definite(stop.hint("Run the command again.")));
                }
                continue;
            }
            for chunk in &record.inventory_chunks {
                let update = self.reassembler.push_update(self.incarnation, chunk);
                let inventory = update.and_then(|one| self.complete_inventory(one));
                self.inventories.extend(inventory);
                self.inventories
                    .drain(..self.inventories.len().saturating_sub(2));
            }
            if self.first.is_none() {
                if !can_start_at(&envelope) {
                    continue;
                }
                self.check_first(envelope.previous_end_lsn, start)?;
                let mut position = Position::start(self.incarnation, envelope.previous_end_lsn);
                position.claim_offset = envelope.claim_offset;
                merge.set_input(input, position, chain::Start::LogStart);
                self.first = Some(position.end_lsn);
            }
            if record.layout.lanes > self.layout.lanes {
                self.layout = record.layout;
            }
            let is_early = matches!(&envelope.body, Body::Part(part) if part.commit_lsn < start);
            match merge.offer(
                input,
                record.offset,
                envelope,
                Some(record.wal_previous),
                (),
            ) {
                Err(Refused::Stop(stop)) => return Err(Failure::Definite(stop)),
                Err(Refused::SeekBack) if self.resumed.is_some() => self.seek_back(merge, input)?,
                Err(_) if !is_early || self.resumed.is_some() => {
                    let message = format!(
                        "record {} of partition {input} precedes a transaction that was read",
                        record.offset
                    );
                    let stop = Stop::new(StopKind::Incarnation, message)
                        .detail("The publisher may have been restored to an earlier state.");
                    return Err(Failure::Definite(stop.hint("Run the command again.")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the lane's first record, which follows the link that ends at `previous_end`. A reader
    /// without a position accepts that earlier links are gone, and so does its later position.
    fn check_first(&mut self, previous_end: Lsn, start: Lsn) -> Result<(), Failure> {
        if let LanePosition::Unread { empty_until } = &mut self.position {
            if !self.is_resumed {
                *empty_until = previous_end;
            } else if previous_end >= start && previous_end > *empty_until {
                return Err(truncated(Lsn(start.0.saturating_sub(1))));
            }
        }
        Ok(())
    }

    /// Continues at an earlier offset, because the resumed start was too late.
    fn seek_back(&mut self, merge: &mut Merge<()>, input: usize) -> Result<(), Failure> {
        let Some(ResumedStart {
            position, fallback, ..
        }) = &mut self.resumed
        else {
            return Ok(());
        };
        let offsets = &self.partition.offsets;
        let start = fallback.next_in(position, offsets.start, offsets.end);
        let start = start.ok_or_else(|| truncated(position.end_lsn))?;
        merge.restart(input, start.in_chain());
        self.partition.seek(start.offset, self.partition.follows)
    }
}

fn can_start_at(record: &Envelope) -> bool {
    matches!(
        record.body,
        Body::Heartbeat(_) | Body::Part(Part { number: 0, .. })
    )
}

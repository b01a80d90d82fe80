//! Writes the heartbeats of all lanes.
//!
//! Besides the regular ones, a lane that is behind the newest link of another lane is *aligned*
//! with a heartbeat. Until then the slot cannot advance, and a consumer cannot tell that the lane
//! has nothing earlier to apply.

use std::time::{Duration, Instant};

use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::envelope::sequences::{self, SequenceBatch};
use walbraid_schemas::inventory::{self, Inventory, InventoryDelta};
use walbraid_schemas::{Body, Heartbeat, Lsn};

use super::ClaimedLanes;
use crate::error::ProducerFailure;
use crate::log::record::AddressedRecord;

/// The pause between alignments grows with the lanes, which limits them to 125 records a second.
const ALIGN_PAUSE_MIN: Duration = Duration::from_millis(100);
const ALIGN_PAUSE_PER_LANE: Duration = Duration::from_millis(8);

impl ClaimedLanes {
    /// The publisher says that nothing ends up to `wal_end`, at a moment when nothing was open.
    pub(crate) fn quiet(&mut self, wal_end: Lsn) {
        self.heartbeats.quiet(wal_end);
    }

    /// Stops following the WAL while the stream is idle and the WAL grows only a little.
    pub(crate) fn ignore_bookkeeping(&mut self) {
        self.heartbeats.ignore_bookkeeping();
    }

    /// Spaces the heartbeats of an idle stream on a busy server, or stops that.
    pub(crate) fn pace_heartbeats(&mut self, is_paced: bool) {
        let lanes = is_paced.then(|| self.count());
        self.heartbeats.pace(lanes);
    }

    /// The end of the newest link in any lane.
    pub(crate) fn last_link_lsn(&self) -> Lsn {
        self.last_link_lsn
    }

    /// Writes heartbeats although the position stands still, as it does while a batch is decoded.
    pub(crate) fn keep_beating(&mut self, is_forced: bool) {
        self.heartbeats.is_forced = is_forced;
    }

    /// Somebody waits for a heartbeat that covers `lsn`.
    pub(crate) fn request_heartbeat(&mut self, lsn: Lsn) {
        self.heartbeats.request(lsn);
    }

    /// Whether every link that an earlier producer can have written has been written again.
    pub(crate) fn is_past_horizon(&self) -> bool {
        self.heartbeats.quiet_until() >= self.horizon
    }

    /// When the next heartbeat is due, if nothing is pending then.
    pub(crate) fn heartbeat_due(&self) -> Instant {
        self.started + Duration::from_millis(self.heartbeats.due_at_ms())
    }

    /// When [`Self::align`] is due.
    pub(crate) fn align_due(&self) -> Option<Instant> {
        let is_uneven = self
            .lanes
            .iter()
            .any(|one| one.covered < self.last_link_lsn);
        let pause = ALIGN_PAUSE_MIN.max(ALIGN_PAUSE_PER_LANE * self.count());
        is_uneven.then(|| self.aligned_at + pause)
    }

    /// Writes a heartbeat to each lane that is behind the newest link.
    pub(crate) fn align(&mut self) -> Result<(), ProducerFailure> {
        self.aligned_at = Instant::now();
        for lane in 0..self.count() {
            if self.lanes[lane as usize].covered < self.last_link_lsn {
                self.cover(lane)?;
            }
        }
        Ok(())
    }

    /// Writes a heartbeat to every lane.
    pub(crate) fn heartbeat(&mut self) -> Result<(), ProducerFailure> {
        for lane in 0..self.count() {
            self.cover(lane)?;
        }
        let end_lsn = self.heartbeats.quiet_until();
        self.heartbeats.beat(end_lsn, self.now_ms());
        Ok(())
    }

    /// Ends all lanes at one LSN. They are closed if no earlier producer has got further: past the
    /// horizon, or at a `dead_end` that no producer with these options can pass.
    pub(super) fn finish(&mut self, dead_end: bool) -> Result<(), ProducerFailure> {
        if self.count() == 1 || self.is_in_run {
            return Ok(());
        }
        self.is_closed = dead_end || self.is_past_horizon();
        self.heartbeat()
    }

    fn cover(&mut self, lane: u32) -> Result<(), ProducerFailure> {
        let end_lsn = self.heartbeats.quiet_until();
        self.lanes[lane as usize]
            .copies
            .schedule(&[], Instant::now());
        let record = self.beat(lane, end_lsn);
        self.send(&record, Some(end_lsn))?;
        self.metrics.heartbeats.inc();
        Ok(())
    }

    /// Writes an inventory to lane 0, or else its delta, in envelopes with that schema id.
    pub(crate) async fn inventory(
        &mut self,
        inventory: &Inventory,
        delta: Option<(&InventoryDelta, i32)>,
        record_bytes_max: usize,
    ) -> Result<(), ProducerFailure> {
        let incarnation = self.config.identity.incarnation;
        let chunks = match delta {
            Some((delta, _)) => delta.to_chunks(incarnation, record_bytes_max / 2),
            None => inventory::chunks(inventory, incarnation, record_bytes_max / 2),
        };
        let schema_id = delta.map(|(_, id)| id);
        self.write_headers(inventory::HEADER, chunks, schema_id)
            .await
    }

    /// Writes sequence values to lane 0.
    pub(crate) async fn sequences(
        &mut self,
        batch: &SequenceBatch,
        record_bytes_max: usize,
    ) -> Result<(), ProducerFailure> {
        let values = batch.encode(record_bytes_max / 2);
        self.write_headers(sequences::HEADER, values, None).await
    }

    /// Writes each value in the header `key` of a heartbeat that covers no new WAL.
    async fn write_headers(
        &mut self,
        key: &str,
        values: Vec<Vec<u8>>,
        delta_schema_id: Option<i32>,
    ) -> Result<(), ProducerFailure> {
        self.heartbeats.stay_active(self.now_ms());
        self.align()?;
        for value in values {
            self.wait_for_room().await?;
            let mut record = self.beat(0, self.lanes[0].covered);
            record.delta_schema_id = delta_schema_id;
            self.send_with(&record, None, Some((key, value)))?;
        }
        Ok(())
    }

    /// Takes reports until the budget allows another record.
    pub(super) async fn wait_for_room(&mut self) -> Result<(), ProducerFailure> {
        while !self.has_room() {
            self.wait_for_reports().await?;
        }
        Ok(())
    }

    /// A heartbeat that says nothing new, to learn at which offset the records before it lie.
    pub(super) fn heartbeat_in_place(&mut self, lane: u32) -> Result<(), ProducerFailure> {
        let own = &self.lanes[lane as usize];
        let end_lsn = match self.is_closed {
            true => own.covered,
            false => own.previous_end_lsn.max(own.progress.confirmed()),
        };
        let record = self.beat(lane, end_lsn);
        self.send(&record, None)
    }

    pub(super) fn beat(&mut self, lane: u32, end_lsn: Lsn) -> AddressedRecord {
        let info = self.config.layout.map(|layout| {
            let mut info = LaneInfo::new(lane, layout);
            info.wal_previous_lsn = self.last_link_lsn.min(end_lsn);
            info.closed = self.is_closed;
            info
        });
        self.record(end_lsn, Body::Heartbeat(Heartbeat {}), info)
    }
}

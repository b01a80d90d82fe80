//! Writes the schema copies of all lanes, and the copies of the claim.
//!
//! Without a registry, repeated copies get heartbeats of their own, which cover no new WAL. Like
//! all heartbeats, they are written between links. A first copy never follows the part that needs
//! it, so every part can be decoded wherever a crash ends the lane.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::envelope::schema_copy::COMPLETE_HEADER;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Body, Fragment, Lsn, Part, Stop, StopKind, Table, TableRef};

use super::ClaimedLanes;
use crate::error::ProducerFailure;
use crate::log::earlier_copies::{self, SchemaTexts};
use crate::log::record::{self, AddressedRecord};

/// The bytes that the final `seq`, part number and end LSN can add to a measured part.
const NUMBER_BYTES: usize = 32;

impl ClaimedLanes {
    /// Notes a table with an id, whose schema is copied into each lane that uses it.
    pub(crate) fn add_schema(
        &mut self,
        reference: TableRef,
        table: &Table,
        facts: Option<&TableFacts>,
    ) {
        let texts = earlier_copies::write_texts(table, facts.filter(|_| reference.schema_id < 0));
        for lane in &mut self.lanes {
            lane.copies.add(reference, Arc::clone(&texts));
        }
    }

    /// Queues the copies for a part, and numbers it after the link's inserted parts. Returns
    /// whether it needs [`Self::write_copies_ahead`].
    pub(super) fn schedule_copies(&mut self, lane: u32, part: &mut Part, now: Instant) -> bool {
        if part.number == 0 {
            self.inserted_parts = 0;
        }
        part.number += self.inserted_parts;
        let copies = &mut self.lanes[lane as usize].copies;
        copies.schedule(&part.tables, now);
        copies.count_required() > 0 && !part.tables.is_empty()
    }

    /// Inserts empty parts with copies before `part`, until the remaining copies fit beside it.
    /// Heartbeats would not do, because readers take them for places between links.
    pub(super) async fn write_copies_ahead(
        &mut self,
        part: &mut Part,
        info: Option<&LaneInfo>,
    ) -> Result<(), ProducerFailure> {
        let lane = info.map_or(0, |info| info.lane) as usize;
        let part_bytes = self.measure_part(part.clone(), info.cloned())?;
        let mut empty_info = info.cloned();
        if let Some(info) = &mut empty_info {
            info.tracked.clear();
        }
        loop {
            let copies = &self.lanes[lane].copies;
            if copies.count_fitting(part_bytes) == copies.count_required() {
                return Ok(());
            }
            let empty = build_empty_part(part);
            let empty_bytes = self.measure_part(empty.clone(), empty_info.clone())?;
            if self.lanes[lane].copies.count_fitting(empty_bytes) == 0 {
                let stop = Stop::new(StopKind::Usage, "a record has no room for a table's schema")
                    .hint("Raise \"producer.record_bytes_max\" and the topic's max.message.bytes.");
                return Err(ProducerFailure::Definite(stop));
            }
            if part.number == 0 {
                self.align()?;
            }
            let record = self.record(Lsn::INVALID, Body::Part(empty), empty_info.clone());
            self.send(&record, None)?;
            part.number += 1;
            self.inserted_parts += 1;
            self.wait_for_room().await?;
        }
    }

    /// An upper bound for the part's payload.
    fn measure_part(
        &mut self,
        part: Part,
        info: Option<LaneInfo>,
    ) -> Result<usize, ProducerFailure> {
        let unsent = self.record(Lsn::INVALID, Body::Part(part), info);
        self.lanes[unsent.lane as usize].seq -= 1;
        record::fill(&mut self.buffer, self.config.envelope_schema_id, &unsent)?;
        Ok(self.buffer.len() + NUMBER_BYTES)
    }

    /// Takes over the schemas that earlier claims did not repeat, by lane.
    pub(crate) fn inherit_copies(&mut self, schemas: &[Vec<SchemaTexts>]) {
        for (lane, schemas) in self.lanes.iter_mut().zip(schemas) {
            lane.copies.inherit(schemas, Instant::now());
        }
    }

    /// When the next lane must repeat its copies. `None` with a registry, and within a link.
    pub(crate) fn repeat_due(&self) -> Option<Instant> {
        let times = self.lanes.iter().map_while(|lane| lane.copies.repeat_due());
        times.min().filter(|_| !self.is_in_run)
    }

    /// A lane that must repeat its copies now.
    pub(crate) fn find_due_repeat(&self, now: Instant) -> Option<u32> {
        let is_due = |lane: &u32| self.lanes[*lane as usize].copies.is_repeat_due(now);
        (0..self.count()).find(is_due).filter(|_| !self.is_in_run)
    }

    /// Copies the schemas that a lane has used since its last repeat.
    pub(crate) async fn repeat_copies(&mut self, lane: u32) -> Result<(), ProducerFailure> {
        let index = lane as usize;
        self.align()?;
        self.lanes[index].copies.repeat(Instant::now());
        while self.lanes[index].copies.has_queued() {
            self.wait_for_room().await?;
            let record = self.beat(lane, self.lanes[index].covered);
            self.send(&record, None)?;
        }
        Ok(())
    }

    /// Repeats the copies at the end of a claim. Within a link, that is left to the next claim.
    pub(super) async fn repeat_all_copies(&mut self) -> Result<(), ProducerFailure> {
        if self.repeat_due().is_none() {
            return Ok(());
        }
        // Records after a jump whose reading was cut off would occupy their room for ever.
        self.settle().await?;
        for lane in 0..self.count() {
            self.repeat_copies(lane).await?;
        }
        Ok(())
    }

    /// The additional headers for the record whose payload is in the buffer.
    pub(super) fn take_headers(
        &mut self,
        record: &AddressedRecord,
        header: Option<(&str, Vec<u8>)>,
    ) -> Vec<(String, Vec<u8>)> {
        let mut headers = match header {
            Some((key, value)) => vec![(key.to_owned(), value)],
            None => self.take_copies(record),
        };
        if record.lane == 0
            && let Some(datum) = &self.config.claim_datum
        {
            let sizes = headers.iter().map(|(key, value)| key.len() + value.len());
            let bytes = self.buffer.len() + sizes.sum::<usize>();
            headers.extend(self.claim_copies.take_header(datum, bytes, Instant::now()));
        }
        headers
    }

    /// The headers about schemas for the record whose payload is in the buffer.
    fn take_copies(&mut self, record: &AddressedRecord) -> Vec<(String, Vec<u8>)> {
        let copies = &mut self.lanes[record.lane as usize].copies;
        let mut headers = copies.take(self.buffer.len());
        if copies.is_complete() && matches!(record.envelope.body, Body::Heartbeat(_)) {
            headers.push((COMPLETE_HEADER.to_owned(), b"1".to_vec()));
        }
        headers
    }
}

/// A part without content that can take the place of `next` in its run.
fn build_empty_part(next: &Part) -> Part {
    Part {
        gid: next.gid.clone(),
        origin: next.origin.clone(),
        last: false,
        tables: Vec::new(),
        changes: Vec::new(),
        // The fragments of a change must be in consecutive parts.
        fragment: next.fragment.as_ref().map(|_| Fragment {
            bytes: Bytes::new(),
            last: false,
        }),
        ..*next
    }
}

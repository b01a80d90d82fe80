//! Writes the schema copies of all lanes.
//!
//! Without a registry, repeated copies get heartbeats of their own, which cover no new WAL. Like
//! all heartbeats, they are written between links.

use std::sync::Arc;
use std::time::Instant;

use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Body, Table, TableRef};

use super::ClaimedLanes;
use crate::error::ProducerFailure;
use crate::log::earlier_copies::{self, COMPLETE_HEADER, SchemaTexts};
use crate::log::record::AddressedRecord;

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
            while !self.has_room() {
                self.wait_for_reports().await?;
            }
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

    /// The headers about schemas for the record whose payload is in the buffer.
    pub(super) fn take_copies(&mut self, record: &AddressedRecord) -> Vec<(String, Vec<u8>)> {
        let copies = &mut self.lanes[record.lane as usize].copies;
        let mut headers = copies.take(self.buffer.len());
        if copies.is_complete() && matches!(record.envelope.body, Body::Heartbeat(_)) {
            headers.push((COMPLETE_HEADER.to_owned(), b"1".to_vec()));
        }
        headers
    }
}

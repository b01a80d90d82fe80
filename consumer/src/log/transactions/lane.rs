//! One lane of a tail: finds its start, and feeds its records to the merge.

use walbraid_schemas::chain::{self, Position};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::merge::{Merge, Refused};
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Part, Stop, StopKind};

use super::Start;
use super::partition::PartitionReader;
use crate::error::Failure;

/// Reading this many records is faster than another step of the search.
const SEARCH_RECORDS_MIN: i64 = 500;

pub(super) struct LaneReader {
    partition: PartitionReader,
    incarnation: Incarnation,
    /// The end of the link before the first record that starts a link or is a heartbeat.
    pub(super) first: Option<Lsn>,
    /// The highest number of lanes that a record has announced.
    pub(super) lane_count: u32,
}

impl LaneReader {
    pub(super) async fn open(
        mut partition: PartitionReader,
        incarnation: Incarnation,
        start: Start,
        follows: bool,
    ) -> Result<Self, Failure> {
        let (mut low, mut high) = (partition.offsets.start, partition.offsets.end);
        match start {
            Start::Recent(records) => low = low.max(high - i64::from(records)),
            Start::Lsn(lsn) => {
                while !lsn.is_invalid() && high - low > SEARCH_RECORDS_MIN {
                    let middle = low.midpoint(high);
                    match partition.is_before(middle, incarnation, lsn).await? {
                        true => low = middle,
                        false => high = middle,
                    }
                }
                low = partition.skip_to(low, incarnation, lsn).await?;
            }
        }
        partition.seek(low, follows)?;
        Ok(Self {
            partition,
            incarnation,
            first: None,
            lane_count: 1,
        })
    }

    /// Reads until this input of the merge is full or the lane has no more records.
    pub(super) async fn fill(
        &mut self,
        merge: &mut Merge<()>,
        input: usize,
        start: Lsn,
    ) -> Result<(), Failure> {
        while merge.wants(input)
            && let Some(record) = self.partition.read().await?
        {
            let envelope = record.envelope;
            if envelope.incarnation != self.incarnation {
                if record.offset >= self.partition.offsets.end && envelope.claim_offset == NO_CLAIM
                {
                    let stop = Stop::new(StopKind::Incarnation, "the stream has been recreated");
                    return Err(Failure::Definite(stop.hint("Run the command again.")));
                }
                continue;
            }
            if self.first.is_none() {
                if !can_start_at(&envelope) {
                    continue;
                }
                let mut position = Position::start(self.incarnation, envelope.previous_end_lsn);
                position.claim_offset = envelope.claim_offset;
                merge.set_input(input, position, chain::Start::LogStart);
                self.first = Some(position.end_lsn);
            }
            self.lane_count = self.lane_count.max(record.lane_count);
            let is_early = matches!(&envelope.body, Body::Part(part) if part.commit_lsn < start);
            match merge.offer(
                input,
                record.offset,
                envelope,
                Some(record.wal_previous),
                (),
            ) {
                Err(Refused::Stop(stop)) => return Err(Failure::Definite(stop)),
                Err(_) if !is_early => {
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
}

fn can_start_at(record: &Envelope) -> bool {
    matches!(
        record.body,
        Body::Heartbeat(_) | Body::Part(Part { number: 0, .. })
    )
}

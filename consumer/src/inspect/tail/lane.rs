//! One lane of a tail: finds its start, and drops duplicate and void records.

use walbraid_schemas::chain::{self, Position, Verdict};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Part, Stop, StopKind};

use super::Start;
use super::partition::Partition;
use crate::error::Failure;

/// Reading this many records is faster than another step of the search.
const SEARCH_RECORDS_MIN: i64 = 500;

/// The next part of a lane.
pub(super) struct Head {
    pub(super) part: Part,
    pub(super) end_lsn: Lsn,
    /// The end of the previous link in any lane.
    pub(super) wal_previous: Lsn,
}

pub(super) struct Lane {
    partition: Partition,
    incarnation: Incarnation,
    /// Created at the first record that starts a link or is a heartbeat.
    chain: Option<chain::Reader>,
    pub(super) head: Option<Head>,
    /// The end of the last link that was taken, or that precedes the start.
    pub(super) taken: Lsn,
    /// The highest number of lanes that a record has announced.
    pub(super) lane_count: u32,
}

impl Lane {
    pub(super) async fn open(
        mut partition: Partition,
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
        let (chain, head, taken) = (None, None, Lsn::INVALID);
        let mut lane = Self {
            partition,
            incarnation,
            chain,
            head,
            taken,
            lane_count: 1,
        };
        lane.fill().await?;
        Ok(lane)
    }

    /// Reads until the lane has a head or no more records.
    pub(super) async fn fill(&mut self) -> Result<(), Failure> {
        while self.head.is_none()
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
            if self.chain.is_none() && can_start_at(&envelope) {
                self.taken = envelope.previous_end_lsn;
                let mut position = Position::start(self.incarnation, self.taken);
                position.claim_offset = envelope.claim_offset;
                self.chain = Some(chain::Reader::new(position, chain::Start::LogStart));
            }
            let Some(chain) = &mut self.chain else {
                continue;
            };
            match (chain.offer(record.offset, &envelope).verdict, envelope.body) {
                (Verdict::Stop(stop), _) => return Err(Failure::Definite(stop)),
                (Verdict::Part | Verdict::Link(_), Body::Part(part)) => {
                    let (end_lsn, wal_previous) = (envelope.end_lsn, record.wal_previous);
                    self.head = Some(Head {
                        part,
                        end_lsn,
                        wal_previous,
                    });
                }
                (Verdict::Quiet(_), _) => {}
                _ => continue,
            }
            self.lane_count = self.lane_count.max(record.lane_count);
        }
        Ok(())
    }

    /// Whether no unread link of this lane ends at or before `lsn`, apart from its head.
    pub(super) fn covers(&self, lsn: Lsn) -> bool {
        self.head.is_some()
            || self
                .chain
                .as_ref()
                .is_some_and(|chain| chain.quiet_until() >= lsn)
    }

    pub(super) fn take(&mut self) -> Option<Head> {
        let head = self.head.take()?;
        self.taken = self.taken.max(head.end_lsn);
        Some(head)
    }
}

fn can_start_at(record: &Envelope) -> bool {
    matches!(
        record.body,
        Body::Heartbeat(_) | Body::Part(Part { number: 0, .. })
    )
}

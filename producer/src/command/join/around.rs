//! Reads the transactions around an LSN, so that a clone can be compared with the topic.

use std::collections::HashSet;

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop};

use super::find_lane_starts;
use super::last_link::LaneStart;
use crate::error::ProducerFailure;
use crate::log::reader::{Found, LaneReader};
use walbraid_kafka::topic::TopicConfig;

/// How many commits are kept on each side of the LSN. Old ones are of no use, because the epoch of
/// their transaction IDs is unknown.
const NEAREST_COMMITS: usize = 16;

/// A transaction that the publisher committed.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct NearbyCommit {
    /// The end of its commit record.
    pub end_lsn: Lsn,
    /// The start of its commit record.
    pub commit_lsn: Lsn,
    /// Its transaction ID.
    pub xid: u32,
}

impl NearbyCommit {
    pub(super) fn of(record: &Envelope) -> Option<Self> {
        let Body::Part(part) = &record.body else {
            return None;
        };
        let is_commit = match part.kind {
            LinkKind::Transaction | LinkKind::CommitPrepared => true,
            LinkKind::Ddl => part.gid.is_none(),
            LinkKind::Prepare | LinkKind::RollbackPrepared | LinkKind::Message => false,
        };
        (is_commit && part.last && part.xid != 0).then_some(Self {
            end_lsn: record.end_lsn,
            commit_lsn: part.commit_lsn,
            xid: part.xid,
        })
    }

    /// Sorts the commits, and removes repeated ones and those that are far from `lsn`.
    pub(super) fn keep_nearest(commits: &mut Vec<Self>, lsn: Lsn) {
        commits.sort_unstable();
        commits.dedup();
        let below = commits.partition_point(|commit| commit.end_lsn <= lsn);
        commits.truncate(below + NEAREST_COMMITS);
        commits.drain(..below.saturating_sub(NEAREST_COMMITS));
    }
}

/// The place of an LSN in every lane.
#[derive(Debug)]
pub struct JoinPoint {
    incarnation: Incarnation,
    lsn: Lsn,
    lanes: Vec<LaneStart>,
}

/// The IDs of two-phase transactions with records above an LSN.
#[derive(Default)]
struct TwoPhaseIds {
    prepared: HashSet<u32>,
    /// Those whose COMMIT PREPARED does not name a PREPARE above the LSN.
    committed: HashSet<u32>,
}

impl TwoPhaseIds {
    fn see(&mut self, record: &Envelope, lsn: Lsn) {
        if let Body::Part(part) = &record.body
            && record.end_lsn > lsn
        {
            if part.kind == LinkKind::Prepare {
                self.prepared.insert(part.xid);
            } else if part.kind == LinkKind::CommitPrepared && part.prepare_end_lsn <= lsn {
                self.committed.insert(part.xid);
            }
        }
    }
}

impl JoinPoint {
    /// Searches the lanes for an LSN that the slot has confirmed.
    pub async fn find(
        kafka: &TopicConfig,
        incarnation: Incarnation,
        lsn: Lsn,
    ) -> Result<Self, Stop> {
        let (_, lanes) = find_lane_starts(kafka, incarnation, Some(lsn)).await?;
        Ok(Self {
            incarnation,
            lsn,
            lanes,
        })
    }

    /// The position of each lane that exists at the LSN.
    pub fn positions(&self) -> Vec<Position> {
        self.lanes.iter().map(|lane| lane.position).collect()
    }

    /// Commits near the LSN, on both sides and from all lanes, in commit order.
    pub fn commits(&self) -> Vec<NearbyCommit> {
        let mut commits = Vec::from_iter(self.lanes.iter().flat_map(|lane| &lane.commits).copied());
        NearbyCommit::keep_nearest(&mut commits, self.lsn);
        commits
    }

    /// The two-phase transactions that have no PREPARE above the LSN, and that commit above it or
    /// are in `pending`. This reads the whole topic after the LSN.
    pub async fn find_earlier_prepares(
        &self,
        kafka: &TopicConfig,
        pending: &[u32],
    ) -> Result<Vec<u32>, Stop> {
        let reader = LaneReader::new(kafka)?;
        let ids = self.read_two_phase_ids(&reader).await;
        reader.close().await;
        let mut ids = ids?;
        ids.committed.extend(pending);
        Ok(ids.committed.difference(&ids.prepared).copied().collect())
    }

    async fn read_two_phase_ids(
        &self,
        reader: &LaneReader,
    ) -> Result<TwoPhaseIds, ProducerFailure> {
        let (incarnation, lsn) = (self.incarnation, self.lsn);
        let see = move |ids: &mut TwoPhaseIds, found: Found| {
            if found.envelope.incarnation == incarnation {
                ids.see(&found.envelope, lsn);
            }
        };
        let mut ids = TwoPhaseIds::default();
        for lane in 0..reader.partitions().await? {
            let lane_reader = reader.for_lane(lane, None);
            let offsets = lane_reader.offsets().await?;
            let start = self.lanes.get(lane as usize).map_or(0, |one| one.offset);
            let range = offsets.start.max(start)..offsets.end;
            ids = lane_reader.fold(range, ids, see).await?;
        }
        Ok(ids)
    }
}

//! Creates the COMMIT PREPARED records that a lost publisher never sent.
//!
//! They form a merged chain in lane 0, so the engine applies them like any others. Nothing may read
//! the topic for this subscriber afterwards, because their LSNs are not the publisher's.

use walbraid_schemas::chain::merge::Merge;
use walbraid_schemas::chain::{Position, Start};
use walbraid_schemas::{Body, Envelope, LinkKind, Lsn, Part, StopKind};

use super::Fetch;
use crate::error::Failure;
use crate::log::lane_progress::LaneProgressMap;
use crate::log::record::{FetchedBatch, FetchedRecord};
use crate::log::release::ReadingEnd;

/// A stored prepared transaction that the user has decided to commit.
#[derive(Clone, Debug)]
pub struct CommitDecision {
    pub gid: String,
    pub xid: u32,
    pub prepare_end_lsn: Lsn,
    /// The time of the decision, in microseconds since 1970.
    pub time_us: i64,
}

impl CommitDecision {
    fn build_part(&self, commit_lsn: Lsn) -> Part {
        Part {
            kind: LinkKind::CommitPrepared,
            xid: self.xid,
            commit_lsn,
            commit_time_us: self.time_us,
            prepare_end_lsn: self.prepare_end_lsn,
            gid: Some(self.gid.clone()),
            origin: None,
            number: 0,
            last: true,
            tables: Vec::new(),
            changes: Vec::new(),
            fragment: None,
        }
    }
}

impl Fetch {
    /// Delivers the decisions after `position`, the start of the ledger's merged chain.
    pub fn of_decisions(
        decisions: &[CommitDecision],
        position: Position,
        ledger: &LaneProgressMap,
    ) -> Result<Self, Failure> {
        let records = build_records(decisions, position, ledger).ok_or_else(|| {
            let message = "the decisions on prepared transactions form no chain";
            Failure::definite(StopKind::Internal, message.to_owned())
        })?;
        Ok(Self::spawn(move |sender, _| {
            let batches = [
                FetchedBatch::Records(records),
                FetchedBatch::End(ReadingEnd::Limit),
            ];
            if batches
                .into_iter()
                .all(|one| sender.blocking_send(one).is_ok())
            {
                tokio::runtime::Handle::current().block_on(sender.closed());
            }
        }))
    }
}

fn build_records(
    decisions: &[CommitDecision],
    position: Position,
    ledger: &LaneProgressMap,
) -> Option<Vec<FetchedRecord>> {
    let mut merge = Merge::new([(position, Start::Offset)]);
    let claim = merge.pop()?.envelope;
    merge.offer(0, 0, claim.clone(), None, ()).ok()?;
    let mut records = vec![FetchedRecord::from_merge(0, claim.clone())];
    let lanes = ledger.lanes().into_iter();
    let mut commit_lsn = (lanes.map(|lane| lane.position.end_lsn.max(lane.quiet_until))).max()?;
    let mut previous_end_lsn = position.end_lsn;
    for (offset, decision) in (1..).zip(decisions) {
        let (part, end_lsn) = (decision.build_part(commit_lsn), Lsn(commit_lsn.0 + 1));
        let envelope = Envelope {
            claim_offset: 0,
            end_lsn,
            previous_end_lsn,
            body: Body::Part(part.clone()),
            ..claim.clone()
        };
        merge.offer(0, offset, envelope, None, ()).ok()?;
        let merged = merge.pop()?;
        ledger.read(merged.offset, &part, &merged.source?);
        records.push(FetchedRecord::from_merge(merged.offset, merged.envelope));
        (commit_lsn, previous_end_lsn) = (end_lsn, end_lsn);
    }
    Some(records)
}

//! Compares the transactions around an LSN with the clone's commit log.
//!
//! The clone reuses the IDs that the publisher assigned after the clone was taken. A committed ID
//! therefore proves little, and this guard can only show that an LSN is wrong.

use std::collections::HashMap;

use walbraid_producer::join::NearbyCommit;
use walbraid_schemas::{Lsn, Stop, StopKind, xid};

use crate::servers::session::Session;

/// Each ID gets the epoch that puts it nearest to the clone's newest one. `pg_xact_status` fails
/// for IDs in the future, and returns NULL for those that are too old.
const STATUSES: &str = "
SELECT x.xid, CASE WHEN w.xid >= n.xmax OR w.xid < 3 THEN 'unfinished'
                   ELSE pg_xact_status(w.xid::text::xid8) END
FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8) n (xmax),
     unnest($1::int8[]) x (xid),
     LATERAL (SELECT n.xmax + ((x.xid - n.xmax + 2147483648) & 4294967295) - 2147483648) w (xid)";

/// The state of a transaction ID on the clone.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum XidStatus {
    Committed,
    Aborted,
    /// In progress, or not assigned yet.
    Unfinished,
}

/// The states of these IDs. Those that are too old are left out.
pub(super) async fn read_statuses(
    clone: &Session,
    xids: &[u32],
) -> Result<HashMap<u32, XidStatus>, Stop> {
    let xids = Vec::from_iter(xids.iter().copied().map(i64::from));
    let rows = clone.fetch_all(STATUSES, &[&xids]).await?;
    let statuses = rows.iter().filter_map(|row| {
        let status = match row.get::<_, Option<&str>>(1)? {
            "committed" => XidStatus::Committed,
            "aborted" => XidStatus::Aborted,
            _ => XidStatus::Unfinished,
        };
        Some((u32::try_from(row.get::<_, i64>(0)).ok()?, status))
    });
    Ok(statuses.collect())
}

/// A commit that contradicts the LSN.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum CommitMismatch {
    /// It ends at or below the LSN, and the clone lacks it.
    Missing(NearbyCommit),
    /// It ends above the LSN, and the clone has it.
    Present(NearbyCommit),
}

impl CommitMismatch {
    /// `commits` is in commit order.
    pub(super) fn find(
        lsn: Lsn,
        commits: &[NearbyCommit],
        statuses: &HashMap<u32, XidStatus>,
    ) -> Option<Self> {
        let is_committed = |commit: &NearbyCommit| {
            let status = statuses.get(&commit.xid);
            status.map(|status| *status == XidStatus::Committed)
        };
        let (below, above) = commits.split_at(commits.partition_point(|one| one.end_lsn <= lsn));
        if let Some(missing) = below.iter().find(|one| is_committed(one) == Some(false)) {
            return Some(Self::Missing(*missing));
        }
        // A clone at the LSN cannot reuse an ID that was assigned before the LSN.
        let began_before = |commit: &NearbyCommit| {
            let is_younger = |one: &NearbyCommit| xid::precedes(commit.xid, one.xid);
            commit.commit_lsn <= lsn || below.iter().any(is_younger)
        };
        let present = above
            .iter()
            .rfind(|one| is_committed(one) == Some(true) && began_before(one));
        present.copied().map(Self::Present)
    }

    pub(super) fn to_stop(&self, lsn: Lsn) -> Stop {
        let (detail, hint) = match self {
            Self::Missing(NearbyCommit { xid, end_lsn, .. }) => (
                format!(
                    "Transaction {xid} ended at {end_lsn} on the publisher, but is not committed \
                     on the clone. The stream would skip it."
                ),
                "After a crash, a clone reports a position in its own WAL. Pass --from-clone=LSN \
                 with the value that pg_last_wal_replay_lsn() returned after the clone's first \
                 start, or create another clone.",
            ),
            Self::Present(NearbyCommit { xid, end_lsn, .. }) => (
                format!(
                    "Transaction {xid} ended at {end_lsn} on the publisher, and is already \
                     committed on the clone. The stream would apply it again."
                ),
                "Pass --from-clone=LSN with the end of the last record that the clone replayed; \
                 \"redo done at\" in its log is the start of that record. If COMMIT PREPARED was \
                 run on the clone, create another clone.",
            ),
        };
        let message = format!("the clone's transactions do not match LSN {lsn}");
        let stop = Stop::new(StopKind::Timeline, message);
        stop.detail(detail).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::XidStatus::{Aborted, Committed, Unfinished};
    use super::*;

    #[test]
    fn only_a_certain_contradiction_is_a_mismatch() {
        let commit = |xid: u32, end: u64| NearbyCommit {
            end_lsn: Lsn(end),
            commit_lsn: Lsn(end - 10),
            xid,
        };
        let (last, newer, older) = (commit(5, 100), commit(6, 150), commit(4, 150));
        let (adjacent, wrapped) = (commit(6, 110), commit(u32::MAX, 150));
        let missing = || Some(CommitMismatch::Missing(last));
        let present = |commit| Some(CommitMismatch::Present(commit));
        let ok = Some(Committed);
        for (case, last_status, next, next_status, expected) in [
            ("exact", ok, newer, Unfinished, None),
            ("open at the LSN", ok, older, Aborted, None),
            ("too old to tell", None, newer, Unfinished, None),
            ("reused ID", ok, newer, Committed, None),
            ("aborted", Some(Aborted), newer, Unfinished, missing()),
            ("future", Some(Unfinished), newer, Unfinished, missing()),
            ("older ID", ok, older, Committed, present(older)),
            ("earlier epoch", ok, wrapped, Committed, present(wrapped)),
            ("redo done at", ok, adjacent, Committed, present(adjacent)),
            ("just before a commit", ok, adjacent, Aborted, None),
        ] {
            let mut statuses = HashMap::from([(next.xid, next_status)]);
            statuses.extend(last_status.map(|status| (last.xid, status)));
            let found = CommitMismatch::find(Lsn(100), &[last, next], &statuses);
            assert_eq!(found, expected, "{case}");
        }
    }
}

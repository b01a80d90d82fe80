//! Detects commits that are in the stream but still wait for a synchronous standby.
//!
//! The publisher's snapshots do not see such a commit. The consumer notices that only while it
//! remembers the transaction, so long waits are looked up on the publisher.

use walbraid_schemas::{Stop, xid};

use super::side::VerifySide;
use super::snapshot;
use crate::servers::session::{OrStop, Session};

pub(super) const NOTE: &str = "A transaction on the publisher may be waiting for a synchronous \
    standby, which makes its rows differ. Grant pg_read_all_stats to the publisher's role to rule \
    that out.";

/// `backend_type` is null if this role may not see what the session does.
const WAITERS: &str = "
SELECT backend_xid::text::oid, backend_type IS NOT NULL FROM pg_stat_activity
WHERE current_setting('synchronous_standby_names') <> '' AND datname = current_database()
  AND backend_xid IS NOT NULL AND (wait_event = 'SyncRep' OR backend_type IS NULL)";

/// Whether a transaction waits for a standby.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StandbyWait {
    Possible,
    Certain,
}

/// The transactions that waited before a snapshot was taken.
pub(super) struct StandbyWaiters(Vec<(u32, StandbyWait)>);

impl StandbyWaiters {
    pub(super) async fn read(publisher: &Session) -> Result<Self, Stop> {
        let rows = publisher
            .query_typed(WAITERS, &[])
            .await
            .or_stop("publisher")?;
        let waiters = rows.iter().map(|row| match row.get(1) {
            true => (row.get(0), StandbyWait::Certain),
            false => (row.get(0), StandbyWait::Possible),
        });
        Ok(Self(waiters.collect()))
    }

    /// Returns `None` if all of them ended before the publisher's open snapshot.
    pub(super) async fn hidden_from(
        &self,
        publisher: &VerifySide,
    ) -> Result<Option<StandbyWait>, Stop> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let (xmax, in_progress) = snapshot::transactions(publisher).await?;
        let is_hidden = |xid: u32| !xid::precedes(xid, xmax) || in_progress.contains(&xid);
        Ok(self
            .0
            .iter()
            .filter_map(|&(xid, wait)| is_hidden(xid).then_some(wait))
            .max())
    }
}

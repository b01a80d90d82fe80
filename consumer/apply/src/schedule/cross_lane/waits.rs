//! Counts dependencies on other lanes, and the time spent waiting for them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;

/// A wait's cause: the transaction is a barrier, which must follow all earlier ones in every lane.
pub(super) const BARRIER: &str = "barrier";
/// A wait's cause: the other lanes must first reach an earlier barrier or producer restart.
pub(super) const FLOOR: &str = "floor";
/// A wait's cause: the transaction failed or missed a row while other lanes lagged.
pub(super) const RETRY: &str = "retry";

/// Why a transaction depends on another lane.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaitReason {
    /// The table that causes the dependency, as `schema.table`, if a single table does.
    pub table: Option<Arc<str>>,
    /// The cause's name in metrics and reports.
    pub cause: &'static str,
}

impl WaitReason {
    pub(super) fn new(table: Option<Arc<str>>, cause: &'static str) -> Self {
        Self { table, cause }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.table {
            Some(table) => write!(formatter, "{table} ({})", self.cause),
            None => formatter.write_str(self.cause),
        }
    }
}

/// A wait for another lane that leaves an engine with nothing to apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaneWait {
    /// The commit LSN of the transaction that waits.
    pub commit_lsn: Lsn,
    /// The lane for which the transaction waits.
    pub lane: u32,
    /// The LSN that the other lane must reach.
    pub lsn: Lsn,
    /// Why the transaction waits.
    pub reason: WaitReason,
    /// When the wait began, on the engine's clock.
    pub since_ms: u64,
}

/// The totals for one [`WaitReason`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitCount {
    /// The transactions with this dependency, even if they did not wait. `floor` is rarely counted.
    pub transactions: u64,
    /// How often this dependency left the engine with nothing to apply.
    pub waits: u64,
    /// The total time for which this dependency left the engine with nothing to apply.
    pub waited_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct CrossLaneWaits {
    pub(crate) current: Option<LaneWait>,
    pub(crate) totals: BTreeMap<WaitReason, WaitCount>,
    /// The number of transactions, except prepared ones, by lane and by their first table.
    pub(crate) routed: BTreeMap<(u32, Arc<str>), u64>,
    /// The commit LSN of the newest counted transaction, so that rereading counts nothing twice.
    pub(super) counted_lsn: Lsn,
    counted_until_ms: u64,
}

impl CrossLaneWaits {
    /// Adds the elapsed time to the previous wait's total, and makes `wait` the current wait.
    pub(super) fn update(&mut self, now_ms: u64, wait: Option<LaneWait>) {
        let elapsed_ms = now_ms.saturating_sub(self.counted_until_ms);
        self.counted_until_ms = now_ms;
        let before = self.current.take();
        if let Some(total) = before
            .as_ref()
            .and_then(|one| self.totals.get_mut(&one.reason))
        {
            total.waited_ms += elapsed_ms;
        }
        let Some(wait) = wait else { return };
        let same =
            before.filter(|one| one.commit_lsn == wait.commit_lsn && one.reason == wait.reason);
        if same.is_none() {
            self.totals.entry(wait.reason.clone()).or_default().waits += 1;
        }
        let since_ms = same.map_or(now_ms, |one| one.since_ms);
        self.current = Some(LaneWait { since_ms, ..wait });
    }

    pub(super) fn end_wait(&mut self) {
        self.current = None;
    }

    /// Counts a transaction once for each distinct reason.
    pub(super) fn count_link(&mut self, mut reasons: Vec<WaitReason>) {
        reasons.sort_unstable();
        reasons.dedup();
        for reason in reasons {
            self.totals.entry(reason).or_default().transactions += 1;
        }
    }
}

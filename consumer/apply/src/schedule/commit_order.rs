//! The rules by which the commit coordinator keeps the publisher's commit order.
//!
//! One connection executes its COMMITs in order. Between connections, a unit's COMMIT is sent only
//! after the previous unit's has returned with the tag COMMIT. Sending them in order is not enough:
//! in a measurement, that inverted 58 % of the commits.
//!
//! A unit is **in order** if each earlier unit has committed, or has its COMMIT queued on the same
//! connection, and the other lanes have reached it. It then sees all earlier changes, or does not
//! run at all, so its row counts are final. If missing rows are also skipped, the worker commits
//! without asking the engine. In every other case, it reports the row counts first.

use crate::schedule::scheduler::WorkerId;

/// The action to take if an UPDATE or DELETE finds no row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMissing {
    /// Report the change and skip it, as PostgreSQL does.
    #[default]
    Skip,
    /// Stop the lane before the unit commits.
    Error,
}

/// When the COMMIT of a unit is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// Without a further order from the engine, and usually together with the statements. The
    /// worker still reads the row counts first if a statement needs them, as a multi-row one may.
    InBurst,
    /// On the engine's order, after the worker has reported the row counts.
    WhenCounted,
}

/// The worker of an uncommitted unit, and whether its COMMIT was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The worker that runs the unit.
    pub worker: WorkerId,
    /// The unit's COMMIT was sent, with its statements or after them.
    pub(crate) commit_sent: bool,
}

/// Decides when a unit's COMMIT is sent.
pub fn mode(in_order: bool, on_missing: OnMissing) -> Commit {
    match (in_order, on_missing) {
        (true, OnMissing::Skip) => Commit::InBurst,
        _ => Commit::WhenCounted,
    }
}

/// Whether an executed unit on `worker` may commit now. `before` is the previous unit in commit
/// order, or `None` if no earlier unit is uncommitted.
pub fn may_commit(worker: WorkerId, before: Option<Progress>) -> bool {
    before.is_none_or(|before| before.worker == worker && before.commit_sent)
}

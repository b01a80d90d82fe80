//! The actions that the engine sends to its workers and its caller, which must execute them in
//! order. `run` is a worker's generation number, which rises at each failure and each takeover.

use std::sync::Arc;

use walbraid_schemas::error::Stop;
use walbraid_schemas::lsn::Lsn;

use crate::dependency::late::LateChanges;
use crate::schedule::commit_order::Commit;
use crate::schedule::retry_rule::Cause;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::prepared::Wanted;
use crate::transaction::unit::{Extension, Unit, UnitId};

/// An instruction from the engine. The caller forwards the first five variants to a worker.
#[derive(Debug)]
pub enum Action {
    /// The engine orders a worker to apply a unit after its earlier units. The worker must answer
    /// with `Event::Committed`, `Event::Counted` or `Event::Failed`.
    Run {
        /// The worker that receives the order.
        worker: WorkerId,
        /// The worker's generation. After a failure in generation n, it drops all orders up to n.
        run: u64,
        /// The unit.
        unit: Arc<Unit>,
        /// When the worker sends the unit's COMMIT.
        commit: Commit,
        /// Whether earlier units may still be running.
        overlap: AttemptOverlap,
        /// Use one statement for each change, because a multi-row statement failed.
        singly: bool,
        /// If set, the worker treats unique violations as conflicts up to this commit LSN.
        examine_until: Option<Lsn>,
    },
    /// The engine orders a worker to apply the next piece of a transaction that is still arriving.
    Extend {
        /// The worker that receives the order.
        worker: WorkerId,
        /// The worker's current generation, which a failure or a takeover raises.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// The piece. The worker must send `Event::Consumed` when it has freed the piece's memory.
        extension: Extension,
    },
    /// The engine orders a worker to apply the late changes of a split unit, whose predecessors
    /// have committed. It may arrive before the worker has finished the early changes.
    Resume {
        /// The worker that receives the order.
        worker: WorkerId,
        /// The worker's current generation, which a failure or a takeover raises.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// The engine orders a worker to commit the unit for which it sent `Event::Counted`. The worker
    /// must answer with `Event::Committed` or `Event::Failed`.
    Commit {
        /// The worker that receives the order.
        worker: WorkerId,
        /// The worker's current generation, which a failure or a takeover raises.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// The engine orders a worker to roll back its newest unit, even if that unit waits for a lock.
    /// The worker must answer with `Event::Abandoned`, unless it has already sent `Event::Failed`.
    Abandon {
        /// The worker that receives the order.
        worker: WorkerId,
        /// The worker's current generation, which a failure or a takeover raises.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// The engine suspects that a later unit blocks the oldest one. The caller must query the
    /// workers' lock waits, and answer with `Event::Blocked` even if there are none.
    AskBlocked,
    /// The engine needs another worker. The caller must open a session for the first worker without
    /// one, and answer with `Event::Joined` or `Event::Refused`.
    Connect,
    /// The engine removes its highest-numbered worker, which is idle. The caller must end that
    /// session and release its replication origin, without sending `Event::SessionLost`.
    Disconnect {
        /// The worker to remove. The next worker that joins gets the same number.
        worker: WorkerId,
    },
    /// The engine needs a prepared transaction from the subscriber's store. The caller must send
    /// one `Event::Stored` for each of its records, or one that reports why it cannot be read.
    ReadPrepared(Wanted),
    /// The engine will never need the records before this offset again, so the caller may commit
    /// the offset to Kafka. Offsets only increase, except after a takeover.
    CommitOffset {
        /// The offset at which a restarted reader should begin.
        offset: i64,
    },
    /// The engine found that reading began too late in the topic. The caller must discard its
    /// fetched records, seek to an earlier offset, and send `Event::ReadFrom`.
    SeekBack,
    /// The engine holds too many bytes. The caller must stop fetching until `ResumeFetch`.
    PauseFetch,
    /// The engine has room again after `PauseFetch`. The caller must resume fetching.
    ResumeFetch,
    /// The engine sets or moves its only timer. The caller must send `Event::Tick` at that time.
    WakeAt {
        /// When to send the event, on the same clock as `now_ms`.
        at_ms: u64,
    },
    /// The engine cannot continue. The caller must end the lane's sessions, take the lane over
    /// again, read the subscriber's progress, and call [`crate::engine::Engine::resume`].
    TakeOver {
        /// Why the takeover is needed.
        reason: TakeOver,
    },
    /// Every whole transaction before `Event::Remerge` is committed. The engine ignores events
    /// until [`crate::engine::Engine::resume`].
    Remerge,
    /// The engine has a message that the caller should log. It may recur after a takeover.
    Report(Report),
    /// The engine met a permanent error. The caller must stop the lane and report the error.
    Stop(Box<Stop>),
}

/// How an attempt overlaps with the earlier units of its lane.
#[derive(Clone, Debug)]
pub enum AttemptOverlap {
    /// Every earlier unit commits before the attempt begins.
    None,
    /// Earlier units may still be running, but the unit depends on none of them.
    Whole,
    /// The unit is *split*: these changes wait for [`Action::Resume`], and the others run at once.
    Split(Arc<LateChanges>),
}

/// Why the engine requests a takeover, which restarts the lane from its durable progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeOver {
    /// A session on the subscriber was lost.
    SessionLost,
    /// The subscriber answered a COMMIT with ROLLBACK, or a session was in an unexpected state.
    OutcomeUnknown,
    /// The subscriber's table definitions may have changed, so its catalog must be read again.
    ShapeChanged,
    /// A transaction over the memory limit was not kept, and must be read from the topic again.
    ReadAgain,
    /// A prepared transaction is missing from the store, or incomplete. The subscriber may just
    /// have lost its newest commits in a crash.
    StoreInDoubt,
}

impl TakeOver {
    /// Returns the reason as text for a log message.
    pub fn reason(self) -> &'static str {
        match self {
            Self::SessionLost => "a connection to the subscriber was lost",
            Self::OutcomeUnknown => "the outcome of a commit is unknown",
            Self::ShapeChanged => "the subscriber's tables may have changed",
            Self::StoreInDoubt => "a prepared transaction is missing from the store",
            Self::ReadAgain => "a large transaction must be reread from the topic",
        }
    }
}

/// A message from the engine that the caller should log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The oldest unit met a temporary error and will be retried. Sent only for its first failure.
    Retrying {
        /// The cause of the failure.
        cause: Cause,
        /// The publisher's id of the unit's oldest transaction.
        xid: u32,
        /// The commit LSN of the unit's oldest transaction.
        commit_lsn: Lsn,
        /// The error message.
        message: String,
        /// The pause before the next attempt.
        pause_ms: u64,
    },
    /// A multi-row statement failed, so its unit is retried with one statement for each change.
    Singly {
        /// The publisher's id of the unit's oldest transaction.
        xid: u32,
        /// The commit LSN of the unit's oldest transaction.
        commit_lsn: Lsn,
        /// The error message.
        message: String,
    },
    /// The engine treats a COMMIT PREPARED as an empty transaction, because neither the topic nor
    /// the store of prepared transactions has its PREPARE.
    NothingPrepared {
        /// The prepared transaction's global identifier.
        gid: String,
        /// The publisher's transaction id.
        xid: u32,
        /// The LSN of the COMMIT PREPARED.
        commit_lsn: Lsn,
    },
    /// The transaction that was reported by `Retrying` has committed.
    Recovered {
        /// The cause of the last retry.
        cause: Cause,
        /// The number of attempts that met a temporary error and were followed by a pause.
        attempts: u32,
        /// The time from the first failure to the commit.
        for_ms: u64,
    },
}

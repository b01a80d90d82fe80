//! What the engine tells the shell to do.

use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::Stop;

use crate::mapping::Mapped;
use crate::protocol::old_row::ReadId;
use crate::schedule::commit_order::Commit;
use crate::schedule::retry_rule::Cause;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::prepared::Wanted;
use crate::transaction::unit::{Extension, Unit, UnitId};

/// Something to do.
#[derive(Debug)]
pub enum Action {
    /// Apply a unit, behind what the worker already has. The worker answers with `Committed`,
    /// `Counted`, or `Failed`.
    Run {
        /// Which worker.
        worker: WorkerId,
        /// Number of the run: once a run of number n failed, a worker drops those up to n.
        run: u64,
        /// The unit.
        unit: Arc<Unit>,
        /// When its COMMIT is sent.
        commit: Commit,
        /// With a statement for each change: one for many rows did not go through.
        singly: bool,
    },
    /// The next piece of an open unit that the worker has.
    Extend {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// What comes; the worker says `Consumed` when it holds it no longer.
        extension: Extension,
    },
    /// Commit a unit whose counts were reported.
    Commit {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// Roll a unit back, the last that the worker has, whatever it waits for; the worker answers
    /// with `Abandoned`, or had already said `Failed`.
    Abandon {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// Ask the subscriber which of the workers wait for locks of others, and answer with `Blocked`,
    /// though none does: the head takes long, and a later unit may be why.
    AskBlocked,
    /// Open the session of the first worker that has none, and answer with `Joined` or `Refused`.
    Connect,
    /// End the session of the last worker, which has nothing, and drop its replication origin. That
    /// is no lost session; the next one that joins has its number.
    Disconnect {
        /// Which worker.
        worker: WorkerId,
    },
    /// Read rows of a table of the subscriber with `old_values::query`, in a snapshot that
    /// sees every COMMIT that was reported; answer with `OldValues`.
    ReadOldValues {
        /// Number of the read.
        read: ReadId,
        /// The table.
        table: Arc<Mapped>,
        /// The keys: for each column of the lookup the texts of all rows.
        keys: Vec<Vec<String>>,
    },
    /// Read a prepared transaction from the subscriber's store, and answer with `Stored` until the
    /// last of its records, or that it is not there.
    ReadPrepared(Wanted),
    /// This offset may be committed: records before it need never be read again. It only moves on,
    /// but for take-overs, which may move it back.
    CommitOffset {
        /// The record that a restarted reader should begin with.
        offset: i64,
    },
    /// The reader started too far on: say `ReadFrom`, and read from further back.
    SeekBack,
    /// Fetch no more for a moment.
    PauseFetch,
    /// Fetch again.
    ResumeFetch,
    /// Step with `Tick` at that time, unless something else happens before.
    WakeAt {
        /// On the clock of `now_ms`.
        at_ms: u64,
    },
    /// End all sessions of the lane, own it anew, read the progress, and call
    /// [`crate::engine::Engine::resume`].
    TakeOver {
        /// Why.
        reason: TakeOver,
    },
    /// Something to be said, once.
    Report(Report),
    /// The lane stops: a person must act.
    Stop(Box<Stop>),
}

/// Why a lane is taken over anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeOver {
    /// A session was lost.
    SessionLost,
    /// A COMMIT was answered with ROLLBACK, or a session was not in the state it should be in.
    OutcomeUnknown,
    /// The catalogue may be older than the subscriber's tables: read it again.
    ShapeChanged,
    /// A transaction larger than the memory limit must be read from the log again.
    ReadAgain,
    /// The store does not know a prepared transaction that it should: what it was asked on may be
    /// older than a loss of its newest commits.
    StoreInDoubt,
}

impl TakeOver {
    /// In words, for the log.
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

/// What is worth a line in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A unit is repeated; said at the first attempt that failed, not at each.
    Retrying {
        /// Why.
        cause: Cause,
        /// The oldest transaction of the unit.
        xid: u32,
        /// Its commit LSN.
        commit_lsn: Lsn,
        /// What the subscriber said.
        message: String,
        /// The pause before the next attempt.
        pause_ms: u64,
    },
    /// A unit is repeated with a statement for each change.
    Singly {
        /// The oldest transaction of the unit.
        xid: u32,
        /// Its commit LSN.
        commit_lsn: Lsn,
        /// What the subscriber said.
        message: String,
    },
    /// A COMMIT PREPARED is taken for one of a transaction without changes: neither the log nor the
    /// store has its PREPARE.
    NothingPrepared {
        /// The global id.
        gid: String,
        /// The publisher's transaction id.
        xid: u32,
        /// LSN of the COMMIT PREPARED.
        commit_lsn: Lsn,
    },
    /// A unit that had been repeated is committed.
    Recovered {
        /// Why it was repeated last.
        cause: Cause,
        /// How often.
        attempts: u32,
        /// How long it took.
        for_ms: u64,
    },
}

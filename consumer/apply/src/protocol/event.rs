//! What the shell tells the engine.

use walbraid_schemas::chain::Start;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::Stop;

use crate::change::failure::Failure;
use crate::protocol::old_row::{OldRow, ReadId};
use crate::schedule::scheduler::WorkerId;
use crate::transaction::record::Record;
use crate::transaction::unit::UnitId;

/// What the store has of a prepared transaction that was asked for.
#[derive(Debug)]
pub enum Stored {
    /// The next of its records, in their order.
    Record {
        /// The record.
        record: Box<Record>,
        /// No further one follows.
        last: bool,
    },
    /// It is not there; what is under its gid, in a sentence.
    Unknown(String),
    /// Some of its records are not there, in a sentence.
    Torn(String),
    /// It cannot be used, for good.
    Unusable(Stop),
}

/// What a COMMIT was answered with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitTag {
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK`: nothing was committed, without an error.
    RollBack,
}

/// Something happened.
#[derive(Debug)]
pub enum Event {
    /// The next record of the lane.
    Record(Box<Record>),
    /// The records that follow are read from another place than those before: from some offset, or
    /// from the log's first record. To be said before the first record after a seek; an engine
    /// that was made or resumed is at [`Start::Offset`].
    ReadFrom(Start),
    /// The next record cannot be used, for good. What stands before it is still committed; then the
    /// lane stops with this.
    LogStop(Stop),
    /// Tables of the subscriber are not what the records before this were mapped to; those that
    /// follow are mapped to the tables as they are. It may also be said before its turn, and then
    /// in its turn again.
    TablesChanged,
    /// The COMMIT of a unit returned.
    Committed {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// What came back.
        tag: CommitTag,
        /// How long the connection was busy with the unit's statements, microseconds.
        busy_us: u64,
    },
    /// All statements of a unit run as [`crate::schedule::commit_order::Commit::WhenCounted`] are
    /// through, and the counts are right or what was missing may be skipped, if it is a fact.
    Counted {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// Rows were not found.
        missing: bool,
    },
    /// A unit did not go through; nothing that was sent behind it on that worker did either.
    Failed {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// Why.
        failure: Box<Failure>,
    },
    /// A unit that was called back is gone.
    Abandoned {
        /// Which worker.
        worker: WorkerId,
        /// The run's number.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// A worker holds an extension of an open unit no longer.
    Consumed {
        /// The unit.
        unit: UnitId,
        /// Size of the extension's piece.
        size_bytes: usize,
    },
    /// A worker's session ended: the outcome of what it had is unknown, and commits before it may
    /// be gone with it.
    SessionLost {
        /// Which worker.
        worker: WorkerId,
    },
    /// What [`crate::protocol::action::Action::AskBlocked`] asked: who waits for whose locks.
    Blocked {
        /// Pairs of one that waits and one that it waits for.
        waits: Vec<(WorkerId, WorkerId)>,
    },
    /// What [`crate::protocol::action::Action::ReadOldValues`] asked.
    OldValues {
        /// Number of the read.
        read: ReadId,
        /// The rows that were found; none if the read failed.
        rows: Option<Vec<OldRow>>,
        /// How long it took, microseconds.
        took_us: u64,
    },
    /// What [`crate::protocol::action::Action::ReadPrepared`] asked, record by record.
    Stored {
        /// Number of the question.
        read: u64,
        /// What is there.
        stored: Stored,
    },
    /// The session of a worker was opened, as [`crate::protocol::action::Action::Connect`] asked.
    Joined {
        /// Which worker.
        worker: WorkerId,
    },
    /// No further session could be opened.
    Refused,
    /// The subscriber has flushed its commits up to this one (a publisher's LSN).
    Flushed {
        /// The position.
        lsn: Lsn,
    },
    /// Nothing but time.
    Tick,
}

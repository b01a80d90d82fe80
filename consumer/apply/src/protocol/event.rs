//! The events that the engine receives from its workers and its caller.

use walbraid_schemas::chain::Start;
use walbraid_schemas::error::Stop;
use walbraid_schemas::lsn::Lsn;

use crate::change::failure::Failure;
use crate::schedule::cross_lane::Watermark;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::buffer::replay::ParkedRecord;
use crate::transaction::record::Record;
use crate::transaction::unit::UnitId;

/// The caller's answer to `Action::ReadPrepared`, from the store of prepared transactions.
#[derive(Debug)]
pub enum Stored {
    /// The next record of the prepared transaction, in the original order.
    Record {
        /// The record.
        record: Box<Record>,
        /// Whether this is the transaction's last record.
        last: bool,
    },
    /// The transaction is not in the store. The text describes what is stored under its gid.
    Unknown(String),
    /// Some of the transaction's records are missing from the store. The text gives the details.
    Torn(String),
    /// The stored transaction is permanently unusable, so the lane must stop with this error.
    Unusable(Stop),
}

/// The command tag with which the subscriber answered a COMMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitTag {
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK`: nothing was committed, although the server raised no error.
    RollBack,
}

/// The times in [`Event::Committed`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitTime {
    pub(crate) busy_us: u64,
    pub(crate) late_us: u64,
}

/// An input to the engine, from one of its workers or from its caller.
#[derive(Debug)]
pub enum Event {
    /// The caller delivers the lane's next record. The engine buffers it until it can be applied.
    Record(Box<Record>),
    /// The next row of `walbraid.parked` in commit order: changes set aside during a table copy. It
    /// takes effect with the next event, so that rows read together can share a unit. An engine
    /// that takes such rows takes no records, and its `run_idle_timeout_ms` must be `u64::MAX`.
    Parked(ParkedRecord),
    /// The progress of all lanes, indexed by lane. It takes effect with the next event,
    /// and `Engine::resume` forgets it.
    Watermarks(Vec<Watermark>),
    /// The caller holds back the transaction with this commit LSN, and has passed on all earlier
    /// ones. The engine can then report progress up to that LSN to other lanes.
    Withheld(Lsn),
    /// No further record follows, for example because the caller must merge a different set of
    /// lanes. The engine commits the whole transactions that it has, then returns
    /// `Action::Remerge`.
    Remerge,
    /// The caller must send this after a seek, before the first record. The engine discards any
    /// incomplete transaction. A new or resumed engine assumes [`Start::Offset`].
    ReadFrom(Start),
    /// The caller reports that the next record is permanently unusable. The engine commits all
    /// complete transactions before that record, and then stops the lane with this error.
    LogStop(Stop),
    /// The caller reports that earlier records were mapped to outdated table definitions, and later
    /// ones to the current definitions. A takeover then rereads the outdated records that no worker
    /// has. If the caller sends this early, it must repeat it after the last outdated record.
    TablesChanged,
    /// A worker reports that a unit's COMMIT returned. The engine advances its progress, or
    /// requests a takeover if the tag is `ROLLBACK`.
    Committed {
        /// The worker that sends the event.
        worker: WorkerId,
        /// The worker's generation, copied from the order. Failures and takeovers raise it.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// The subscriber's answer to the COMMIT.
        tag: CommitTag,
        /// How long the connection was busy with the unit's statements, in microseconds.
        busy_us: u64,
        /// The part of `busy_us` that an overlapping unit spent on late changes and on its COMMIT.
        late_us: u64,
    },
    /// A worker has executed a unit that was sent with `Commit::WhenCounted`. The engine orders the
    /// COMMIT in its turn, or a rollback if `missing` is set and that result is not final.
    Counted {
        /// The worker that sends the event.
        worker: WorkerId,
        /// The worker's generation, copied from the order. Failures and takeovers raise it.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// Whether a change met a missing row or a conflict that an earlier unit might explain.
        missing: bool,
    },
    /// A worker reports that a unit failed, which also undoes the later units sent to that worker.
    /// The engine retries them, requests a takeover, or stops the lane.
    Failed {
        /// The worker that sends the event.
        worker: WorkerId,
        /// The worker's generation, copied from the order. Failures and takeovers raise it.
        run: u64,
        /// The unit.
        unit: UnitId,
        /// Why the unit failed.
        failure: Box<Failure>,
    },
    /// A worker has completed `Action::Abandon`. The engine may send that worker units again.
    Abandoned {
        /// The worker that sends the event.
        worker: WorkerId,
        /// The worker's generation, copied from the order. Failures and takeovers raise it.
        run: u64,
        /// The unit.
        unit: UnitId,
    },
    /// A worker has freed a piece from `Action::Extend`, so it leaves the engine's memory total.
    Consumed {
        /// The unit.
        unit: UnitId,
    },
    /// The caller reports a lost session. The engine requests a takeover, because the outcome of
    /// the session's units is unknown, and the subscriber may also have lost earlier commits.
    SessionLost,
    /// The caller answers `Action::AskBlocked`. The engine rolls back units that block older ones.
    Blocked {
        /// Pairs of a waiting worker and the lock's holder, which may be `engine::OTHER_SESSION`.
        waits: Vec<(WorkerId, WorkerId)>,
    },
    /// The caller answers `Action::ReadPrepared`. The engine buffers each record for applying.
    Stored {
        /// The request that this event answers.
        read: u64,
        /// The next record, or the reason why there is none.
        stored: Stored,
    },
    /// The caller opened the session that `Action::Connect` requested. The engine may now use it.
    Joined {
        /// The worker that uses the new session.
        worker: WorkerId,
    },
    /// The caller could not execute `Action::Connect`. The engine waits before it asks again.
    Refused,
    /// The caller reports which commits count as durable. The engine may then advance the offset.
    Flushed {
        /// The publisher's LSN up to which the subscriber's commits count as durable.
        lsn: Lsn,
    },
    /// The caller reports that time has passed. The engine does any work that is now due.
    Tick,
}

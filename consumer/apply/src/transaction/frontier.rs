//! The frontier: how far the lane is committed and durable, and which offset may be committed.
//!
//! The **frontier** is the newest committed unit; all earlier units are committed too. The
//! **durable frontier** is the newest unit whose commit the subscriber has flushed. The **offset**
//! is the last record of that unit, or the first record of an uncommitted transaction if that is
//! lower. It names that record and not the next, so that a restarted reader can verify that it has
//! not started too late.

use std::collections::VecDeque;

use walbraid_schemas::chain::Position;
use walbraid_schemas::lsn::Lsn;

use crate::transaction::unit::{Ending, Unit};

/// A unit that is committed and not known to be durable.
#[derive(Debug)]
struct CommitMark {
    end_lsn: Lsn,
    last_offset: i64,
}

/// The committed and the durable position of a lane.
#[derive(Debug)]
pub(crate) struct Frontier {
    applied: Lsn,
    durable: Lsn,
    durable_offset: Option<i64>,
    /// The last offset that `advance_offset` returned.
    released_offset: Option<i64>,
    committed: VecDeque<CommitMark>,
    applied_commit_time_us: Option<i64>,
    transactions_applied: u64,
}

impl Frontier {
    /// Starts at the position that the subscriber has flushed.
    pub(crate) fn new(position: &Position) -> Self {
        Self {
            applied: position.end_lsn,
            durable: position.end_lsn,
            durable_offset: None,
            released_offset: None,
            committed: VecDeque::new(),
            applied_commit_time_us: None,
            transactions_applied: 0,
        }
    }

    /// Starts again at the position that a takeover has found. The count of transactions stays.
    pub(crate) fn restart(&mut self, position: &Position) {
        *self = Self {
            transactions_applied: self.transactions_applied,
            ..Self::new(position)
        };
    }

    /// Advances the frontier to a unit that has just committed.
    pub(crate) fn committed(&mut self, unit: &Unit, ending: &Ending) {
        debug_assert!(ending.end_lsn > self.applied, "commits out of order");
        self.applied = ending.end_lsn;
        self.applied_commit_time_us = Some(ending.commit_time_us).filter(|time| *time != 0);
        let applied = unit.transactions.iter().filter(|one| !one.is_only_kept());
        self.transactions_applied += applied.count() as u64;
        self.committed.push_back(CommitMark {
            end_lsn: ending.end_lsn,
            last_offset: ending.last_offset,
        });
    }

    /// Advances the durable frontier: the subscriber has flushed the commits up to this end LSN.
    /// A report that is older than the previous one has no effect.
    pub(crate) fn flushed(&mut self, lsn: Lsn) {
        while let Some(mark) = self.committed.pop_front_if(|mark| mark.end_lsn <= lsn) {
            self.durable = mark.end_lsn;
            self.durable_offset = Some(mark.last_offset);
        }
    }

    /// End LSN of the newest committed unit.
    pub(crate) fn applied(&self) -> Lsn {
        self.applied
    }

    /// End LSN of the newest durable unit.
    pub(crate) fn durable(&self) -> Lsn {
        self.durable
    }

    /// True if the subscriber has flushed every unit that has committed.
    pub(crate) fn is_durable(&self) -> bool {
        self.committed.is_empty()
    }

    /// The publisher's commit time of the newest transaction that was applied, if it is known.
    pub(crate) fn applied_commit_time_us(&self) -> Option<i64> {
        self.applied_commit_time_us
    }

    /// Transactions applied since the engine started, not counting PREPARE and ROLLBACK PREPARED.
    pub(crate) fn transactions_applied(&self) -> u64 {
        self.transactions_applied
    }

    /// The Kafka offset that may be committed. `open` is the lowest offset not yet applied, if any.
    pub(crate) fn offset(&self, open: Option<i64>) -> Option<i64> {
        let durable = self.durable_offset?;
        Some(open.map_or(durable, |open| open.min(durable)))
    }

    /// Returns [`Frontier::offset`] if it has advanced since the last call.
    pub(crate) fn advance_offset(&mut self, open: Option<i64>) -> Option<i64> {
        let offset = self.offset(open);
        if offset <= self.released_offset {
            return None;
        }
        self.released_offset = offset;
        offset
    }
}

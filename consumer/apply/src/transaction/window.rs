//! The window: the queue of transactions that wait to be grouped into units.
//!
//! Transactions leave in lane order, when the engine takes them; the window need not fill first.
//! If the workers have room for all of them, each becomes a unit of its own. Otherwise a unit takes
//! as many as [`GroupLimits`] allows. Only the last transaction may be open (too large to buffer,
//! and still arriving). It grows here until it is taken for a unit.
//!
//! These never share a unit: open transactions, those with a TRUNCATE, a deferred trigger or a
//! mapping error, schema changes, and PREPARE, COMMIT PREPARED and ROLLBACK PREPARED.

use std::collections::VecDeque;

use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::lsn::Lsn;

use crate::transaction::state::{State, Step};
use crate::transaction::unit::{Extension, Transaction};

/// How large a unit may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLimits {
    /// The most transactions in a unit. With 1, each publisher transaction commits separately.
    pub transactions_max: usize,
    /// The largest size of a unit, unless its first transaction alone is larger.
    pub bytes_max: usize,
}

/// Transactions waiting to become units.
#[derive(Debug, Default)]
pub(crate) struct Window {
    transactions: VecDeque<WaitingTransaction>,
    size_bytes: usize,
}

#[derive(Debug)]
struct WaitingTransaction {
    transaction: Transaction,
    state: State,
    is_alone: bool,
    size_bytes: usize,
}

impl Window {
    /// Appends the lane's next transaction. The window must not end with an open transaction.
    pub(crate) fn push(&mut self, transaction: Transaction) {
        debug_assert!(!self.ends_open(), "a transaction behind an open one");
        let receiving = State::Receiving;
        let is_complete = transaction.ending.is_some();
        let state = if is_complete {
            receiving.after(Step::Whole)
        } else {
            Some(receiving)
        };
        let is_alone = needs_own_unit(&transaction);
        let size_bytes = transaction.size_bytes();
        self.size_bytes += size_bytes;
        let state = state.unwrap_or(receiving);
        self.transactions.push_back(WaitingTransaction {
            transaction,
            state,
            is_alone,
            size_bytes,
        });
    }

    /// True if the last transaction is still arriving.
    pub(crate) fn ends_open(&self) -> bool {
        self.transactions
            .back()
            .is_some_and(|last| last.state == State::Receiving)
    }

    /// True if the last transaction cannot share a unit.
    pub(crate) fn ends_alone(&self) -> bool {
        self.transactions.back().is_some_and(|last| last.is_alone)
    }

    /// Adds a piece to the open transaction.
    pub(crate) fn extend(&mut self, extension: Extension) {
        let Some(last) = self.transactions.back_mut() else {
            return;
        };
        debug_assert!(
            last.state == State::Receiving,
            "a piece for a whole transaction"
        );
        last.size_bytes += extension.piece.size_bytes();
        self.size_bytes += extension.piece.size_bytes();
        last.transaction.pieces.push(extension.piece);
        if extension.ending.is_some() {
            last.transaction.ending = extension.ending;
            last.state = last.state.after(Step::Whole).unwrap_or(State::Buffered);
        }
    }

    /// Removes the open transaction, if there is one, because its remaining pieces will not arrive.
    pub(crate) fn drop_open(&mut self) {
        if self.ends_open()
            && let Some(last) = self.transactions.pop_back()
        {
            self.size_bytes -= last.size_bytes;
        }
    }

    /// Removes all transactions.
    pub(crate) fn clear(&mut self) {
        self.transactions.clear();
        self.size_bytes = 0;
    }

    /// The number of waiting transactions.
    pub(crate) fn len(&self) -> usize {
        self.transactions.len()
    }

    /// True if no transaction is waiting.
    pub(crate) fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// The approximate memory use of the waiting transactions.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// True if the PREPARE TRANSACTION of `gid` is in the window.
    pub(crate) fn prepares(&self, gid: &str) -> bool {
        let mut waiting = self.transactions.iter();
        waiting.any(|one| one.transaction.prepares(gid))
    }

    /// The Kafka offset of the first record of the oldest waiting transaction.
    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.transactions
            .front()
            .map(|first| first.transaction.first_offset)
    }

    /// The waiting transaction at index `place`; the oldest is at 0.
    pub(crate) fn get(&self, place: usize) -> Option<&Transaction> {
        self.transactions.get(place).map(|one| &one.transaction)
    }

    /// Counts the waiting transactions whose commit LSN is lower than `commit_lsn`.
    pub(crate) fn count_before(&self, commit_lsn: Lsn) -> usize {
        self.transactions
            .partition_point(|one| one.transaction.commit_lsn < commit_lsn)
    }

    /// Removes and returns the transactions of the next unit: at most `ready`, but at least one if
    /// any is waiting. `room` is the number of further units that the workers can accept.
    pub(crate) fn take(
        &mut self,
        limits: GroupLimits,
        room: usize,
        ready: usize,
    ) -> Vec<Transaction> {
        let is_lagging = self.transactions.len() > room;
        let count_max = if is_lagging {
            limits.transactions_max.clamp(1, ready.max(1))
        } else {
            1
        };
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < count_max
            && let Some(next) = self.transactions.front()
        {
            let fits = !next.is_alone && bytes + next.size_bytes <= limits.bytes_max;
            if !taken.is_empty() && !fits {
                break;
            }
            let is_alone = next.is_alone;
            let Some(next) = self.transactions.pop_front() else {
                break;
            };
            bytes += next.size_bytes;
            taken.push(next.transaction);
            if is_alone {
                break;
            }
        }
        self.size_bytes -= bytes;
        taken
    }
}

fn needs_own_unit(transaction: &Transaction) -> bool {
    let is_ordinary = matches!(transaction.kind, LinkKind::Transaction | LinkKind::Message);
    !is_ordinary
        || transaction.ending.is_none()
        || transaction.is_barrier()
        || transaction.defers()
        || transaction.mapping_error().is_some()
}

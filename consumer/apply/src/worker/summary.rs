//! The results of a unit, which the worker reports after its commit, for metrics and logging.

use std::sync::Arc;

use walbraid_schemas::envelope::LinkKind;
use walbraid_schemas::lsn::Lsn;

use super::missing_rows::MissingRow;
use crate::change::failure::Place;
use crate::change::missing::Missing;
use crate::resolution::Resolved;
use crate::transaction::unit::Transaction;

/// The outcome of a unit's statements.
#[derive(Debug, Default)]
pub struct Summary {
    /// The publisher's transactions, in order.
    pub transactions: Vec<SourceCommit>,
    /// Row counts.
    pub counts: Counts,
    /// The first 20 UPDATEs and DELETEs that found no row, for logging.
    pub missing: Vec<(Missing, Place)>,
    /// Missing rows with their values, up to about 4 MiB. Only for tables with conflict handling.
    pub missing_rows: Vec<MissingRow>,
    /// The conflicts that the subscriber resolved, each with its relation and how often it arose.
    pub resolved: Vec<(String, Resolved, u64)>,
    /// The gid of an unapplied transaction that was removed from the store, as a PREPARE reused it.
    pub orphan: Option<Arc<str>>,
}

/// Identifies one of the publisher's transactions in a unit.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceCommit {
    /// The publisher's transaction id.
    pub xid: u32,
    /// The LSN of the WAL record that ends it: a commit, a PREPARE or a standalone message.
    pub commit_lsn: Lsn,
    /// Microseconds since 1970 UTC. `None` for a standalone message or an unfinished transaction.
    pub commit_time_us: Option<i64>,
}

impl SourceCommit {
    pub(super) fn of(transaction: &Transaction) -> Self {
        let ending = transaction.ending.as_ref();
        Self {
            xid: transaction.xid,
            commit_lsn: transaction.commit_lsn,
            commit_time_us: ending
                .filter(|_| transaction.kind != LinkKind::Message)
                .map(|ending| ending.commit_time_us),
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CountedOperation {
    Insert,
    Update,
    Delete,
    Truncate,
}

/// Rows that a unit wrote or did not find. Changes that were merged into one count separately.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Rows inserted.
    pub inserts: u64,
    /// Rows updated.
    pub updates: u64,
    /// Rows deleted.
    pub deletes: u64,
    /// TRUNCATE statements.
    pub truncates: u64,
    /// UPDATEs that found no row.
    pub missing_updates: u64,
    /// DELETEs that found no row.
    pub missing_deletes: u64,
    /// The number of written rows that shared a statement with other rows.
    pub batched: u64,
}

impl Counts {
    /// Rows that were not found.
    pub fn missing(&self) -> u64 {
        self.missing_updates + self.missing_deletes
    }

    pub(super) fn add(&mut self, operation: CountedOperation, rows: u64) {
        match operation {
            CountedOperation::Insert => self.inserts += rows,
            CountedOperation::Update => self.updates += rows,
            CountedOperation::Delete => self.deletes += rows,
            CountedOperation::Truncate => self.truncates += 1,
        }
    }
}

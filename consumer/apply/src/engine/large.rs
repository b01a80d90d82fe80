//! The progress of a transaction that is applied while it arrives.
//!
//! A piece that is added to a running unit counts as sent once its worker has consumed it. The
//! transaction's size is known only at its last piece. Until then, the percentage is estimated from
//! the number of records between its first one and the current end of the topic.

use walbraid_schemas::envelope::LinkKind;

use super::coordinator::CommitCoordinator;
use super::extent::Extent;

/// A large transaction that a worker is applying.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Large {
    /// The transaction's name in messages.
    pub name: String,
    /// The transaction is a PREPARE: its records go to the store, and no row is applied.
    pub is_only_kept: bool,
    /// The Kafka offset of its first record, or `None` for a COMMIT PREPARED.
    pub first_offset: Option<i64>,
    /// How much of the transaction was sent to the subscriber. Its first pieces count at once.
    pub sent: Extent,
    /// Its whole size, once its last record was read.
    pub whole: Option<Extent>,
}

impl Large {
    /// Finds the oldest running unit that was sent before its transaction had fully arrived.
    pub(super) fn find(units: &CommitCoordinator) -> Option<Self> {
        let mut entries = units.iter();
        let entry = entries.find(|entry| entry.is_sent() && entry.unit.is_open())?;
        let transaction = entry.unit.transactions.first()?;
        Some(Self {
            name: transaction.name(),
            is_only_kept: transaction.is_only_kept(),
            first_offset: (transaction.kind != LinkKind::CommitPrepared)
                .then_some(transaction.first_offset),
            sent: entry.pieces.consumed,
            whole: entry.ending.is_some().then(|| entry.pieces.total()),
        })
    }

    /// The percentage of its bytes that was sent, once its last record was read.
    pub fn percent(&self) -> Option<u64> {
        let whole = self.whole?;
        Some(self.sent.bytes * 100 / whole.bytes.max(1))
    }

    /// The records sent, as a percentage of those from the transaction's first up to `end_offset`,
    /// the end of the topic. That is a lower bound if the whole transaction is in the topic.
    pub fn percent_at_least(&self, end_offset: i64) -> Option<u64> {
        let records = end_offset.checked_sub(self.first_offset?)?;
        let records = u64::try_from(records).ok()?.max(self.sent.records);
        (self.sent.records * 100).checked_div(records)
    }
}

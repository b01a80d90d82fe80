//! How far a transaction is that is applied while it arrives.
//!
//! What counts as sent has left for the subscriber: a worker says of each piece that it holds it no
//! longer, in their order. How large the transaction is, only its last piece tells. Until that is
//! read, the log's end tells at least how much of it was sent: it has no more records than there
//! are from its first one on.

use walbraid_schemas::envelope::LinkKind;

use super::entry::UnitEntry;
use super::extent::Extent;
use super::pending::PendingUnits;
use crate::transaction::unit::Unit;
use crate::transaction::window::Window;

/// A large transaction on its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Large {
    /// How messages name it.
    pub name: String,
    /// Its records go to the store, and no row is applied.
    pub is_only_kept: bool,
    /// Its first record, unless the records come from the store.
    pub first_offset: Option<i64>,
    /// What was sent of it to the subscriber.
    pub sent: Extent,
    /// All of it, once its end was read.
    pub whole: Option<Extent>,
}

impl Large {
    /// How much of it was sent, in percent of its bytes, where its end was read.
    pub fn percent(&self) -> Option<u64> {
        let whole = self.whole?;
        Some(self.sent.bytes * 100 / whole.bytes.max(1))
    }

    /// How much was sent of what the log holds of it, in percent of the records and at least, where
    /// the log ends before that offset.
    pub fn percent_at_least(&self, end_offset: i64) -> Option<u64> {
        let records = end_offset.checked_sub(self.first_offset?)?;
        let records = u64::try_from(records).ok()?.max(self.sent.records);
        (self.sent.records * 100).checked_div(records)
    }
}

impl PendingUnits {
    /// A unit whose rows are not looked at, and which takes long.
    pub(super) fn is_large(&self, unit: &Unit) -> bool {
        unit.is_open() || unit.size_bytes() > self.unit_bytes_max
    }

    /// True if a large unit runs, and something waits behind it or runs beside it.
    pub(super) fn runs_large_before_others(&self, window: &Window) -> bool {
        let large = |entry: &UnitEntry| entry.is_large && entry.attempt.is_some();
        let place = self.units.iter().position(large);
        place.is_some_and(|place| !window.is_empty() || place + 1 < self.units.len())
    }

    /// The oldest transaction that is applied while it arrives, or was until its end came.
    pub(super) fn large(&self) -> Option<Large> {
        let growing = |entry: &&UnitEntry| entry.attempt.is_some() && entry.unit.is_open();
        let entry = self.units.iter().find(growing)?;
        let transaction = entry.unit.transactions.first()?;
        let mut whole = entry.sent.waiting();
        whole.add(entry.sent.sent);
        Some(Large {
            name: transaction.name(),
            is_only_kept: transaction.is_only_kept(),
            first_offset: (transaction.kind != LinkKind::CommitPrepared)
                .then_some(transaction.first_offset),
            sent: entry.sent.sent,
            whole: entry.ending.is_some().then_some(whole),
        })
    }
}

//! Old row values that the engine requests from the subscriber.

/// Pairs an `Action::ReadOldValues` with the `Event::OldValues` that answers it.
pub type ReadId = u64;

/// A row that the caller read from the subscriber for `Action::ReadOldValues`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldRow {
    /// The position of the row's key among the requested keys, from 0.
    pub place: usize,
    /// The row's index key hashes, from [`crate::dependency::footprint::old_row`], if known.
    pub hashes: Option<Box<[Option<u64>]>>,
}

//! Old row values that the engine requests from the subscriber.

/// Number of a read.
pub type ReadId = u64;

/// A row that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldRow {
    /// Place of its key in the read.
    pub place: usize,
    /// What it holds ([`crate::dependency::footprint::old_row`]).
    pub hashes: Option<Box<[Option<u64>]>>,
}

//! Old values of unique indexes that the publisher does not send.
//!
//! Under REPLICA IDENTITY DEFAULT, an UPDATE or DELETE does not report which values it frees in the
//! table's other unique indexes. An implementation of `OldValues` may know them: it reads the rows
//! from the subscriber, and is notified of each change in stream order.

use crate::keyplan::touch::SpaceId;

/// A source of the index values that rows had before a change.
pub trait OldValues {
    /// The row's values in the unique indexes whose old values the publisher does not send. `space`
    /// and the hash `row_key` identify the row.
    fn old(&mut self, space: SpaceId, row_key: u64) -> Old<'_>;

    /// Records the row's values after a change.
    fn write(&mut self, space: SpaceId, row_key: u64, new: NewRow<'_>);

    /// Invalidates everything that was read before this transaction's commit, because a TRUNCATE, a
    /// trigger or a cascade may have changed any row.
    fn forget(&mut self);
}

/// A row's index values before a change, in the order of the indexes that need old values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Old<'a> {
    Unknown,
    /// The row does not exist, so a change to it frees no value.
    Gone,
    /// One hash for each index. `None` if the row has no value there that could conflict.
    Hashes(&'a [Option<u64>]),
}

/// A row's index values after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewRow<'a> {
    Unknown,
    /// The row no longer exists.
    Gone,
    /// One hash for each index. `None` if the row has no value there that could conflict.
    Hashes(&'a [Option<u64>]),
}

/// Knows no old values, so every change that may free one serializes its index.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoOldValues;

impl OldValues for NoOldValues {
    fn old(&mut self, _: SpaceId, _: u64) -> Old<'_> {
        Old::Unknown
    }

    fn write(&mut self, _: SpaceId, _: u64, _: NewRow<'_>) {}

    fn forget(&mut self) {}
}

//! A conflict key, and the ways in which a transaction uses it.

use crate::keyplan::reason::SerialReason;

/// How a unit uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Waits for the last writer, and for all that read or freed since.
    Write,
    /// Waits for the last writer only; writers wait for it.
    Read,
    /// Gives up a value of an index that is not known; waits for nobody. Whoever takes a value, or
    /// writes this key, waits for it.
    Free,
    /// Takes a value of an index: waits for all that freed before, and for the last writer; nobody
    /// waits for it through this key.
    Take,
}

/// Which key of which table: the oid of an index, or of a table. For people, and for
/// `OldValues`; it is part of the key's number already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SpaceId(pub u32);

/// A key that is touched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Touch {
    /// The key.
    pub key: u64,
    /// How it is used.
    pub access: Access,
    /// What it is a key of.
    pub space: SpaceId,
}

/// How much the touches say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// The touches are all there is.
    #[default]
    Keys,
    /// Nothing can be said: the unit runs alone, as the head.
    Lane(SerialReason),
    /// Everything before it commits first, and everything behind it waits.
    Barrier,
}

//! A conflict key, and the ways in which a transaction uses it.

use crate::keyplan::reason::SerialReason;

/// How a unit uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Waits for the last writer, and for every unit that has read or freed the key since.
    Write,
    /// Waits only for the last writer. Later writers wait for this unit.
    Read,
    /// Frees an unknown value of an index, and waits for no unit. Later units that take or write
    /// this key wait for this one.
    Free,
    /// Takes a value of an index. Waits for the last writer and for earlier units that freed a
    /// value. No unit waits for this one through this key.
    Take,
}

/// The ways in which earlier changes have used one key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccessSet {
    pub(crate) is_written: bool,
    pub(crate) is_read: bool,
    pub(crate) is_freed: bool,
}

impl AccessSet {
    pub(crate) fn add(&mut self, access: Access) {
        self.is_written |= access == Access::Write;
        self.is_read |= access == Access::Read;
        self.is_freed |= access == Access::Free;
    }

    /// Whether a later change that uses the key in this way must wait.
    pub(crate) fn delays(self, access: Access) -> bool {
        match access {
            Access::Write => self.is_written || self.is_read || self.is_freed,
            Access::Read => self.is_written,
            Access::Free => false,
            Access::Take => self.is_written || self.is_freed,
        }
    }
}

/// The OID of the index or table that a key belongs to. The key's hash already includes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SpaceId(pub u32);

/// One use of a conflict key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Touch {
    pub key: u64,
    pub access: Access,
    pub space: SpaceId,
}

/// Whether a unit's touches describe all its conflicts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// The touches are complete.
    #[default]
    Keys,
    /// The keys are unknown, so the unit runs alone, once it is the oldest unfinished unit.
    Lane(SerialReason),
    /// All earlier units commit first, and all later units wait.
    Barrier,
}

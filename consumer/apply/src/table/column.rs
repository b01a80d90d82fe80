//! One published column on the subscriber, and the operations that take its value.

use walbraid_schemas::table::Carrier;

/// Where one published column goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MappedColumn {
    /// Place in the subscriber's `Relation::columns`.
    pub column: usize,
    /// How its values travel in the log.
    pub carrier: Carrier,
    /// May be named in an INSERT: not a generated column, whose value is compared instead.
    pub writable: bool,
    /// `GENERATED ALWAYS AS IDENTITY`: an UPDATE may not name it.
    pub always: bool,
    /// Its values are given in binary form: bytea on both sides.
    pub binary: bool,
    /// Part of the publisher's replica identity.
    pub key: bool,
    /// Part of the lookup.
    pub compared: bool,
    /// A NULL in the lookup makes another statement.
    pub(crate) nulls_apart: bool,
    /// The subscriber's column may hold a value otherwise than it was published: rounded.
    pub rounds: bool,
    /// Operations that take a sent value of it from the new row, a bit for each.
    pub(crate) taken_by: u8,
}

impl MappedColumn {
    /// An UPDATE that finds its row by the new row may have to change it, and may not name it.
    pub(crate) fn may_move(&self) -> bool {
        self.always && !self.compared
    }
}

/// Whether an UPDATE may have to change a `GENERATED ALWAYS AS IDENTITY` column, which PostgreSQL
/// refuses in an UPDATE; such a row is deleted and inserted again in one statement. Foreign keys
/// act on that, so a row whose value stays is never treated so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moves {
    /// The relation has no such column among the published ones.
    Never,
    /// When old and new value differ; the old one is always known.
    WhenChanged,
    /// The old value is not on the wire: the statement looks whether it differs.
    Unknown,
}

/// The operation of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// INSERT of the sent columns.
    Insert,
    /// UPDATE of a row whose key is in the new row: the identity did not change.
    UpdateByNew,
    /// UPDATE of a row found by its old values.
    UpdateByOld,
    /// UPDATE of a row found by the values of the new row, or DELETE and INSERT in one statement.
    MoveByNew,
    /// UPDATE of a row found by its old values, or DELETE and INSERT in one statement.
    MoveByOld,
    /// DELETE of a row found by its old values.
    Delete,
}

impl Operation {
    pub(crate) const ALL: [Self; 6] = [
        Self::Insert,
        Self::UpdateByNew,
        Self::UpdateByOld,
        Self::MoveByNew,
        Self::MoveByOld,
        Self::Delete,
    ];

    /// Its bit in a set of operations.
    pub(crate) fn bit(self) -> u8 {
        1 << self as u8
    }

    /// True if a sent value of that column of the new row is a parameter.
    pub(crate) fn takes(self, column: &MappedColumn) -> bool {
        match self {
            Self::Insert | Self::MoveByOld | Self::MoveByNew => true,
            Self::UpdateByNew => column.compared || self.assigns(column) || !column.writable,
            Self::UpdateByOld => self.assigns(column) || !column.writable,
            Self::Delete => false,
        }
    }

    /// True if an UPDATE assigns the column. One that finds the row by the new row's value did not
    /// change.
    pub(crate) fn assigns(self, column: &MappedColumn) -> bool {
        let unchanged = column.compared && self.finds_by_new();
        column.writable && !column.always && !unchanged
    }

    /// True if the lookup's values are those of the new row.
    pub(crate) fn finds_by_new(self) -> bool {
        matches!(self, Self::UpdateByNew | Self::MoveByNew)
    }
}

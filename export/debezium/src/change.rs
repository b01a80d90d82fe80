//! The input of the encoders, and the ways in which encoding fails.

use walbraid_schemas::{Lsn, OldTuple, Origin, Stop};

/// One change of a table. Rows are in the encoding of [`walbraid_schemas::row`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowChange<'a> {
    /// An existing row, from the table copy.
    Read {
        /// One row in COPY's text format, without its newline.
        line: &'a [u8],
    },
    /// INSERT.
    Insert {
        /// The new row.
        new: &'a [u8],
    },
    /// UPDATE.
    Update {
        /// The old row or key, if the publisher sent one.
        old: Option<OldRow<'a>>,
        /// The new row.
        new: &'a [u8],
    },
    /// DELETE.
    Delete {
        /// The old row or key.
        old: OldRow<'a>,
    },
    /// TRUNCATE. It gives no event unless the settings ask for one.
    Truncate,
}

/// The old side of an UPDATE or DELETE.
pub type OldRow<'a> = &'a OldTuple;

/// Where a change comes from: the content of an event's `source` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSource {
    /// The transaction's id on the publisher, or 0 for a copied row.
    pub xid: u32,
    /// The LSN of the commit record. For a copied row, the LSN of the snapshot.
    pub commit_lsn: Lsn,
    /// The end LSN of the previous transaction, or 0 if it is not known.
    pub previous_end_lsn: Lsn,
    /// The transaction's end LSN, or 0 while it is not known. Only the END event uses it.
    pub end_lsn: Lsn,
    /// The commit time, in microseconds since 1970. For a copied row, the time of the copy.
    pub commit_time_us: i64,
    /// The current time, in microseconds since 1970.
    pub now_us: i64,
    /// The row's place in a copy.
    pub snapshot: SnapshotMark,
    /// The replication origin, if the transaction was itself replicated to the publisher.
    pub origin: Option<Origin>,
    /// The change's own LSN, which then replaces the commit's in `source`.
    pub change_lsn: Option<Lsn>,
}

impl EventSource {
    /// The value of `source.lsn`.
    pub(crate) fn choose_lsn(&self) -> Lsn {
        self.change_lsn.unwrap_or(self.commit_lsn)
    }
}

/// A row's place in a copy: the value of `source.snapshot`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotMark {
    /// The event is a change, not a copied row.
    #[default]
    No,
    /// The first row of the first table.
    First,
    /// The first row of a later table.
    FirstInTable,
    /// Any other row.
    Middle,
    /// The last row of a table that is not the last one.
    LastInTable,
    /// The last row of the last table.
    Last,
}

impl SnapshotMark {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::No => "false",
            Self::First => "first",
            Self::FirstInTable => "first_in_data_collection",
            Self::Middle => "true",
            Self::LastInTable => "last_in_data_collection",
            Self::Last => "last",
        }
    }
}

/// Why a change gave no events. Nothing was appended or counted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The facts say NOT NULL, but the row is older than that constraint. Call
    /// `TableFacts::allow_null`, build a new encoder and encode the change again.
    #[error("required column \"{column}\" is NULL")]
    NullInRequired {
        /// The column's name.
        column: String,
    },
    /// The format cannot hold the change.
    #[error(transparent)]
    Refused(#[from] Stop),
}

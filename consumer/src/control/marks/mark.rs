//! One out-of-sync mark.

use std::fmt;
use std::time::SystemTime;

use walbraid_schemas::inventory::TableName;

/// What to do about a marked table.
pub const REPAIR_HINT: &str = "Make the subscriber's rows match the publisher's (see \
    docs/recovery.md), then run `walbraid mark-synced SCHEMA.TABLE`.";

/// One reason why a table may differ from the publisher's.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    /// The table.
    pub table: TableName,
    /// The stable name of the kind of reason.
    pub cause: String,
    /// The column or partition concerned; empty for the whole table.
    pub subject: String,
    /// The reason in words. It contains no row values.
    pub reason: String,
    /// When the table was marked.
    pub since: SystemTime,
    pub(super) until: Option<Condition>,
}

/// The state of the subscriber's catalog that clears a mark.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Condition {
    /// An OID on the subscriber.
    pub(super) relation: u32,
    /// Whether that relation must be, or must not be, the marked table or one of its partitions.
    pub(super) belongs: bool,
}

impl Mark {
    /// A mark on a whole table.
    pub fn new(table: TableName, cause: &str, reason: impl Into<String>) -> Self {
        Self {
            table,
            cause: cause.to_owned(),
            subject: String::new(),
            reason: reason.into(),
            since: SystemTime::now(),
            until: None,
        }
    }

    /// The same mark for one column or partition.
    #[must_use]
    pub fn about(mut self, subject: impl Into<String>) -> Self {
        self.subject = subject.into();
        self
    }

    /// A stream has at most one mark for each key.
    pub(super) fn key(&self) -> (&TableName, &str, &str) {
        (&self.table, &self.cause, &self.subject)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "table {} is out of sync: {}",
            self.table, self.reason
        )
    }
}

//! One out-of-sync mark.

use std::fmt;
use std::time::SystemTime;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::mark_cause::MarkCause;

/// What to do about a marked table.
pub const REPAIR_HINT: &str = "Run `walbraid resync SCHEMA.TABLE` to copy the table again, or \
    repair it yourself (see `walbraid help out-of-sync`) and run \
    `walbraid mark-synced SCHEMA.TABLE`.";

/// The cause of a mark for a column that changed a value. Its subject is the column.
pub const NARROWED: &str = "narrowed";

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
    /// Why an automatic copy could delete rows that the stream did not write.
    pub withheld: Option<String>,
    #[doc(hidden)]
    pub until: Option<ClearCondition>,
    /// For a new mark, a publisher LSN at which its cause had occurred.
    pub(crate) seen_lsn: Option<Lsn>,
}

/// The state of the subscriber's catalog that clears a mark.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClearCondition {
    /// An OID on the subscriber.
    pub relation: u32,
    /// Whether that relation must be, or must not be, the marked table or one of its partitions.
    pub(crate) belongs: bool,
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
            withheld: None,
            until: None,
            seen_lsn: None,
        }
    }

    /// Like [`Self::new`], with a typed cause.
    #[doc(hidden)]
    pub fn with_cause(table: TableName, cause: MarkCause, reason: impl Into<String>) -> Self {
        Self::new(table, cause.name(), reason)
    }

    /// The typed form of [`Self::cause`].
    #[doc(hidden)]
    pub fn kind(&self) -> MarkCause {
        MarkCause::from_name(&self.cause)
    }

    /// The same mark for one column or partition.
    #[must_use]
    pub fn about(mut self, subject: impl Into<String>) -> Self {
        self.subject = subject.into();
        self
    }

    /// The same mark, whose cause had occurred at this LSN of the publisher.
    #[doc(hidden)]
    pub fn seen_at(mut self, lsn: Lsn) -> Self {
        self.seen_lsn = Some(lsn);
        self
    }

    /// The same mark, which ends when the subscriber's `relation` is no longer part of the table.
    #[doc(hidden)]
    pub fn until_removed(mut self, relation: u32) -> Self {
        self.until = Some(ClearCondition {
            relation,
            belongs: false,
        });
        self
    }

    /// Whether DDL on the subscriber can clear the mark.
    #[doc(hidden)]
    pub fn awaits_ddl(&self) -> bool {
        self.until.is_some()
    }

    /// A stream has at most one mark for each key.
    #[doc(hidden)]
    pub fn key(&self) -> (&TableName, &str, &str) {
        (&self.table, &self.cause, &self.subject)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "table {} is out of sync: {}",
            self.table, self.reason
        )?;
        match &self.withheld {
            Some(why) => write!(formatter, "; it is not copied automatically, because {why}"),
            None => Ok(()),
        }
    }
}

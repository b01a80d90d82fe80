//! The facts of an error that code acts on, so that no decision depends on its wording.

use crate::lsn::Lsn;

/// The transaction that a lane cannot apply.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FailedTransaction {
    /// The publisher's transaction id.
    pub xid: u32,
    /// The LSN of its commit record.
    pub commit_lsn: Lsn,
    /// The end of a large transaction is known only if it was read before the error came.
    pub end_lsn: Option<Lsn>,
    /// Whether `walbraid skip` may discard it.
    pub is_skippable: bool,
    /// The error's message without the description of the transaction.
    pub cause: String,
}

/// The place of a record batch that no client can read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BatchPosition {
    /// The partition of the main topic.
    pub partition: i32,
    /// The first offset that could not be read.
    pub offset: i64,
}

/// The facts of a stop that a lane's row stores beside its text.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StopFacts {
    /// How the stream can continue.
    pub remedy: Remedy,
    /// Set if a transaction cannot be applied.
    pub transaction: Option<Box<FailedTransaction>>,
    /// Set if a batch cannot be read.
    pub batch: Option<Box<BatchPosition>>,
}

impl From<Remedy> for StopFacts {
    fn from(remedy: Remedy) -> Self {
        Self {
            remedy,
            transaction: None,
            batch: None,
        }
    }
}

/// The remedy for an error, as far as a command acts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// `resync --all` replaces the slot and empties the topic.
    RecreateStream,
    /// An operator follows the hint.
    Other,
}

impl Remedy {
    /// The value of the header [`crate::envelope::headers::REMEDY`].
    pub fn name(self) -> &'static str {
        match self {
            Self::RecreateStream => "recreate-stream",
            Self::Other => "other",
        }
    }

    /// The remedy of this name. A later release's is [`Self::Other`].
    pub fn from_name(name: &[u8]) -> Self {
        if name == Self::RecreateStream.name().as_bytes() {
            Self::RecreateStream
        } else {
            Self::Other
        }
    }
}

/// The cause of an error, where its kind is not specific enough.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ErrorCode {
    /// The registry finds a schema incompatible with the earlier ones of its subject.
    SchemaConflict,
    /// Kafka or the registry refused a password or token.
    RefusedLogin,
    /// Kafka or the registry does not permit the request to this user.
    Forbidden,
    /// A database has an older version of schema `walbraid`, which an upgrade brings up to date.
    OutdatedSchema,
}

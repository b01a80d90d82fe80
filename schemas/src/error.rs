//! The one error type, [`Stop`], and the findings of checks.
//!
//! A stop follows PostgreSQL's style: a lower-case primary message that identifies the object, then
//! DETAIL and HINT as sentences. Its [`StopKind`] gives the exit code of the process and a name
//! that scripts can match. Both are stable. Decide on its kind, code or facts, never on its text.
//!
//! A stop never contains row values or passwords. The caller decides whether it is transient.

mod facts;
pub mod finding;
mod kind;
pub mod login;
mod notice;
mod reason;
pub mod stored_text;

use std::fmt;

pub use self::facts::{BatchPosition, ErrorCode, FailedTransaction, Remedy, StopFacts};
pub use self::kind::StopKind;
pub use self::notice::Notice;
pub use self::reason::Reason;
use crate::lsn::Lsn;

/// The hint for a stream that cannot continue.
pub const RECREATE_STREAM: &str =
    "Run \"walbraid resync --all\" to restart the stream from a new copy of all tables.";

/// The hint for a topic that is missing or has never been written to.
pub const SET_UP_OR_RESYNC: &str = "Check the \"kafka\" settings, and run \"walbraid setup\". It \
    creates a new stream, or continues a drained one with its slot. If changes were lost with the \
    topic, run \"walbraid resync --all\".";

/// An error: what happened, to which object, and what a person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    pub kind: StopKind,
    /// Lower case, without a full stop, and naming the object.
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    pub code: Option<ErrorCode>,
    pub facts: StopFacts,
}

impl Stop {
    /// A stop with a primary message alone. Its remedy follows from its kind.
    pub fn new(kind: StopKind, message: impl Into<String>) -> Stop {
        let remedy = if kind.is_loss_of_stream() {
            Remedy::RecreateStream
        } else {
            Remedy::Other
        };
        Stop {
            kind,
            message: message.into(),
            detail: None,
            hint: None,
            code: None,
            facts: remedy.into(),
        }
    }

    /// Adds the DETAIL.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Stop {
        self.detail = Some(detail.into());
        self
    }

    /// Adds the HINT.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Stop {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn with_code(mut self, code: ErrorCode) -> Stop {
        self.code = Some(code);
        self
    }

    /// Sets a remedy that does not follow from the kind.
    #[must_use]
    pub fn with_remedy(mut self, remedy: Remedy) -> Stop {
        self.facts.remedy = remedy;
        self
    }

    /// Notes the transaction that cannot be applied.
    #[must_use]
    pub fn at_transaction(mut self, transaction: FailedTransaction) -> Stop {
        self.facts.transaction = Some(Box::new(transaction));
        self
    }

    /// Notes the batch that cannot be read. Only a new stream gets past it.
    #[must_use]
    pub fn at_batch(mut self, batch: BatchPosition) -> Stop {
        self.facts.batch = Some(Box::new(batch));
        self.with_remedy(Remedy::RecreateStream)
    }

    /// Identifies the error across attempts, even if only one of them has read the end of the
    /// transaction.
    pub fn identify(&self) -> StopIdentity {
        let failed = self.facts.transaction.as_deref();
        StopIdentity {
            kind: self.kind,
            xid: failed.map(|one| one.xid),
            commit_lsn: failed.map(|one| one.commit_lsn),
            cause: failed.map_or(&self.message, |one| &one.cause).clone(),
        }
    }

    /// The failed transaction, if `walbraid skip` may discard it.
    pub fn find_skippable(&self) -> Option<&FailedTransaction> {
        let failed = self.facts.transaction.as_deref();
        failed.filter(|one| one.is_skippable)
    }

    /// The exit code of a process that ends with this stop.
    pub fn exit_code(&self) -> u8 {
        self.kind.exit_code()
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ERROR:  {}", self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, "\nDETAIL:  {detail}")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, "\nHINT:  {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Stop {}

/// The result of [`Stop::identify`].
#[derive(Debug, Eq, PartialEq)]
pub struct StopIdentity {
    kind: StopKind,
    xid: Option<u32>,
    commit_lsn: Option<Lsn>,
    /// The message without the description of the transaction.
    pub cause: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_the_form_of_postgresql() {
        let stop = Stop::new(
            StopKind::SlotMissing,
            "replication slot \"a\" does not exist",
        )
        .detail("It was there at 0/1.")
        .hint("Run setup.");
        assert_eq!(
            stop.to_string(),
            "ERROR:  replication slot \"a\" does not exist\nDETAIL:  It was there at 0/1.\nHINT:  \
             Run setup."
        );
    }
}

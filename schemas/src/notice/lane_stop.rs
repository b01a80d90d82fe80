//! A [`Stop`] with the facts that commands act on, so that no decision depends on its wording.

use super::{Remedy, Stop, StopKind};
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

/// The facts about a stop for which [`Stop`] has no field.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StopFacts {
    /// How the stream can continue.
    pub remedy: Remedy,
    /// Set if a transaction cannot be applied.
    pub transaction: Option<Box<FailedTransaction>>,
    /// Set if a batch cannot be read.
    pub batch: Option<BatchPosition>,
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

/// Why a lane stopped.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LaneStop {
    /// The error as it is shown.
    pub stop: Stop,
    /// The facts that decisions use.
    pub facts: StopFacts,
}

impl LaneStop {
    /// A stop whose remedy does not follow from its kind.
    pub fn with_remedy(stop: Stop, remedy: Remedy) -> Self {
        let facts = remedy.into();
        Self { stop, facts }
    }

    /// A stop at a transaction that cannot be applied.
    pub fn at_transaction(stop: Stop, transaction: FailedTransaction) -> Self {
        let mut located = Self::from(stop);
        located.facts.transaction = Some(Box::new(transaction));
        located
    }

    /// A stop at a batch that cannot be read.
    pub fn at_batch(stop: Stop, batch: BatchPosition) -> Self {
        let mut located = Self::with_remedy(stop, Remedy::RecreateStream);
        located.facts.batch = Some(batch);
        located
    }

    /// The kind, the transaction and the cause. They are equal for two attempts that meet the same
    /// error, even if only one of them has read the end of the transaction.
    pub fn identify(&self) -> (StopKind, Option<(u32, Lsn)>, &str) {
        match &self.facts.transaction {
            Some(one) => (
                self.stop.kind,
                Some((one.xid, one.commit_lsn)),
                one.cause.as_str(),
            ),
            None => (self.stop.kind, None, self.stop.message.as_str()),
        }
    }

    /// The xid and the commit LSN of the failed transaction, if it can be skipped.
    pub fn find_skippable(&self) -> Option<(u32, Lsn)> {
        let failed = self.facts.transaction.as_ref()?;
        failed
            .is_skippable
            .then_some((failed.xid, failed.commit_lsn))
    }
}

/// A stop whose remedy follows from its kind.
impl From<Stop> for LaneStop {
    fn from(stop: Stop) -> Self {
        let remedy = if stop.kind.is_loss_of_stream() {
            Remedy::RecreateStream
        } else {
            Remedy::Other
        };
        Self::with_remedy(stop, remedy)
    }
}

impl From<LaneStop> for Stop {
    fn from(located: LaneStop) -> Self {
        located.stop
    }
}

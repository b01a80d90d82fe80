//! Where a reader starts, and its answer to each record.

use super::Position;
use crate::error::Stop;
use crate::lsn::Lsn;

/// Where a reader is put before its first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Somewhere in the log.
    Offset,
    /// At the log's first record: there is nothing further back.
    LogStart,
}

/// The answer to one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The parts kept of an unfinished link are void: throw them away, then look at the verdict.
    pub voided: bool,
    /// What the record is.
    pub verdict: Verdict,
}

/// What a record is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A part of the next link; more follow. Keep it.
    Part,
    /// The part that makes the next link whole. Keep it; with the link goes this position.
    Link(Position),
    /// No further link ends up to this LSN.
    Quiet(Lsn),
    /// A claim that is now the newest.
    Claim,
    /// What the newest claim's writer stopped for; true until the next claim.
    Notice,
    /// Nothing to do.
    Nothing(Nothing),
    /// The reader started too far on: start it again further back ([`super::Reader::restart`]).
    /// Offset `position.claim_offset` is far enough in the original topic, its start in any.
    SeekBack,
    /// The lane cannot be read on.
    Stop(Stop),
}

/// Why there is nothing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    /// What it says was known.
    Repeat,
    /// Its claim is not the newest.
    Void,
    /// It is of an older life of the stream.
    Foreign,
}

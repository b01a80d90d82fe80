//! Where a reader stands, and on which side of it a record lies.
//!
//! A position is what a consumer keeps in the same target transaction as a link's rows. It does
//! not move at claims, only at links: so a reader that starts from it comes by the claims again.

use super::refusal;
use crate::envelope::{Body, Envelope, NO_CLAIM};
use crate::error::Stop;
use crate::incarnation::Incarnation;
use crate::lsn::Lsn;

/// Where a reader stands: behind the last link it took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The life of the stream.
    pub incarnation: Incarnation,
    /// P: the end of the last link taken, or the stream's start.
    pub end_lsn: Lsn,
    /// The claim under which that link was written; -1 at the stream's start.
    pub claim_offset: i64,
    /// That claim's options; nothing at the stream's start, and where the link may be nothing to
    /// another producer with the same options.
    pub options_hash: Option<i64>,
}

/// Whether a reader that starts at a record starts early enough for a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The record stands at or before the place where the position was reached: start here, or
    /// further on.
    AtOrBefore,
    /// It may stand behind that place: start further back.
    After,
    /// It does not tell; look at the record behind it.
    Unsaid,
}

impl Position {
    /// The position of a reader that has taken nothing yet.
    pub fn start(incarnation: Incarnation, start_lsn: Lsn) -> Position {
        Position {
            incarnation,
            end_lsn: start_lsn,
            claim_offset: NO_CLAIM,
            options_hash: None,
        }
    }

    /// Why a log that ends before the offset `end` is not the one that this position was reached
    /// in, if it is not: no reader would find the claim, and all that follows would seem void.
    pub fn is_beyond(&self, end: i64) -> Option<Stop> {
        (end <= self.claim_offset).then(|| refusal::own_claim_missing(self))
    }

    /// Whether a reader that stands here takes nothing of the record, whatever comes before it: it
    /// belongs to a link that ends at or below P.
    pub fn has(&self, record: &Envelope) -> bool {
        record.incarnation == self.incarnation
            && matches!(&record.body, Body::Part(part) if part.commit_lsn < self.end_lsn)
    }

    /// On which side of this position the record at `offset` lies. Along rising offsets the
    /// answers are `AtOrBefore`, then `After`, with `Unsaid` anywhere: a binary search finds a
    /// start. Offsets up to `claim_offset` are always early enough.
    pub fn side_of(&self, offset: i64, record: &Envelope) -> Side {
        if offset <= self.claim_offset {
            return Side::AtOrBefore;
        }
        match record.body {
            Body::Claim(_) => Side::After,
            _ => self.side_by_content(record),
        }
    }

    /// Like [`Position::side_of`], but without trusting offsets, so it also holds in a mirror of
    /// the topic. Claim records and the records of older claims are `Unsaid`.
    pub fn side_by_content(&self, record: &Envelope) -> Side {
        if record.claim_offset > self.claim_offset {
            return Side::After;
        }
        if record.incarnation != self.incarnation || record.claim_offset < self.claim_offset {
            return Side::Unsaid;
        }
        let early = match &record.body {
            // Setup's heartbeat is where a reader that has taken nothing was put.
            Body::Heartbeat(_) if self.claim_offset == NO_CLAIM => true,
            Body::Heartbeat(_) => record.previous_end_lsn < self.end_lsn,
            Body::Part(part) => part.commit_lsn < self.end_lsn,
            Body::Claim(_) | Body::Notice(_) => return Side::Unsaid,
        };
        if early { Side::AtOrBefore } else { Side::After }
    }
}

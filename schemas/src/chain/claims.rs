//! Which claim a record belongs to, independent of Kafka offsets.
//!
//! A claim record is identified by its id. The records written under it carry a *claim number*,
//! which rises from claim to claim. The number is the claim's offset only in the original topic, so
//! a reader learns it from the first record that uses it.
//!
//! Dropping the records of a claim that is in force would lose data. Accepting those of a replaced
//! claim until its successor writes is safe: the result is that of the successor's claim arriving
//! later (hazard 2). So a claim record voids records only if it is certainly no duplicate.

use std::collections::VecDeque;

use super::Position;
use crate::envelope::{Claim, Envelope};
use crate::lsn::Lsn;

/// How many claim records a reader remembers.
const REMEMBERED_MAX: usize = 256;

/// The number for a claim written at `offset`, after records with claim numbers up to `highest`.
///
/// It is the offset itself, except in a mirror whose offsets are lower than the original's.
pub fn claim_number(offset: i64, highest: i64) -> i64 {
    match offset > highest {
        true => offset,
        false => highest.saturating_add(offset + 1),
    }
}

/// The claim in force, as far as it is known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Current {
    pub number: i64,
    pub options_hash: Option<i64>,
    pub confirmed: Option<Lsn>,
    pub generation: Option<i64>,
    /// A later claim record has voided whatever else is written under this claim.
    pub replaced: bool,
}

impl Current {
    fn new(number: i64, options_hash: Option<i64>) -> Current {
        Current {
            number,
            options_hash,
            confirmed: None,
            generation: None,
            replaced: false,
        }
    }

    /// The claim under which a position was reached.
    pub(super) fn of_position(position: &Position) -> Current {
        Current::new(position.claim_offset, position.options_hash)
    }

    /// A claim known only from a record under it.
    pub(super) fn of_record(record: &Envelope) -> Current {
        Current::new(record.claim_offset, Some(record.options_hash))
    }

    /// A claim without an id, which only its offset can identify.
    pub(super) fn at_offset(offset: i64, record: &Envelope, claim: &Claim) -> Current {
        Current {
            confirmed: Some(claim.confirmed_lsn),
            ..Current::new(offset, Some(record.options_hash))
        }
    }

    /// Whether records with this claim number are void.
    pub(super) fn voids(&self, number: i64) -> bool {
        number < self.number || (number == self.number && self.replaced)
    }
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    id: [u8; 16],
    offset: i64,
    generation: i64,
    options_hash: i64,
    confirmed: Lsn,
    numbered: bool,
}

/// The most recent claim records, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims(VecDeque<Seen>);

impl Claims {
    /// Remembers a claim record. Returns false for a duplicate.
    pub(super) fn insert(&mut self, offset: i64, record: &Envelope, claim: &Claim) -> bool {
        if self.0.iter().any(|seen| seen.id == claim.id) {
            return false;
        }
        if self.0.len() == REMEMBERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Seen {
            id: claim.id,
            offset,
            generation: claim.generation,
            options_hash: record.options_hash,
            confirmed: claim.confirmed_lsn,
            numbered: false,
        });
        true
    }

    /// The highest generation seen.
    pub(super) fn generation(&self) -> Option<i64> {
        self.0.iter().map(|seen| seen.generation).max()
    }

    /// The offset of the last claim record, if nothing was accepted under it yet.
    pub(super) fn waiting(&self) -> Option<i64> {
        let last = self.0.back()?;
        (!last.numbered).then_some(last.offset)
    }

    /// Finds the claim for the first record with a new claim number.
    ///
    /// There are several candidates if producers raced or exited without writing. One whose slot is
    /// ahead of `covered` was probably refused, and an offset can match by chance.
    pub(super) fn resolve(&mut self, record: &Envelope, covered: Lsn) -> Option<Current> {
        let is_last = self.waiting() == Some(record.claim_offset);
        let candidates = self.0.iter_mut();
        let seen = candidates
            .filter(|seen| !seen.numbered && seen.options_hash == record.options_hash)
            .max_by_key(|seen| {
                let exact = seen.offset == record.claim_offset;
                (
                    exact && is_last,
                    seen.confirmed <= covered,
                    exact,
                    seen.offset,
                )
            })?;
        seen.numbered = true;
        Some(Current {
            confirmed: Some(seen.confirmed),
            generation: Some(seen.generation),
            ..Current::of_record(record)
        })
    }
}

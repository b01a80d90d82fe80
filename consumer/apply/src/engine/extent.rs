//! Measures how much of an open unit has been sent to its worker.

use std::collections::VecDeque;

use crate::transaction::unit::{Piece, Unit};

/// A part of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// Records of the log.
    pub records: u64,
    /// Changes.
    pub changes: u64,
    /// Bytes, as the log holds them, about.
    pub bytes: u64,
}

impl Extent {
    fn of(piece: &Piece) -> Self {
        Self {
            records: 1,
            changes: piece.changes().len() as u64,
            bytes: piece.size_bytes() as u64,
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.changes += other.changes;
        self.bytes += other.bytes;
    }
}

/// What of an open unit was given to its worker.
#[derive(Debug, Default)]
pub(super) struct SentPieces {
    pub(super) sent: Extent,
    /// Pieces that the worker holds, oldest first.
    waiting: VecDeque<Extent>,
}

impl SentPieces {
    /// The beginning of the unit is sent.
    pub(super) fn begin(&mut self, unit: &Unit) {
        *self = Self::default();
        let pieces = unit.transactions.iter().flat_map(|one| &one.pieces);
        pieces.for_each(|piece| self.sent.add(Extent::of(piece)));
    }

    /// A further piece is given to the worker.
    pub(super) fn follow(&mut self, piece: &Piece) {
        self.waiting.push_back(Extent::of(piece));
    }

    /// The worker holds the oldest of them no longer.
    pub(super) fn consumed(&mut self) {
        if let Some(piece) = self.waiting.pop_front() {
            self.sent.add(piece);
        }
    }

    /// What the worker still holds.
    pub(super) fn waiting(&self) -> Extent {
        let mut extent = Extent::default();
        self.waiting.iter().for_each(|piece| extent.add(*piece));
        extent
    }
}

//! Measures how much of an open unit its worker has sent to the subscriber.

use std::collections::VecDeque;

use crate::transaction::unit::{Piece, Unit};

/// The size of a transaction, or of a part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The number of pieces: one for each Kafka record, or for each change that spans several.
    pub records: u64,
    /// The number of changes.
    pub changes: u64,
    /// The approximate size in memory.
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

    fn plus(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            changes: self.changes + other.changes,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The pieces of an open unit that were given to its worker.
#[derive(Debug, Default)]
pub(super) struct SentPieces {
    /// The unit's first pieces, and the later ones that the worker has reported as consumed.
    pub(super) consumed: Extent,
    /// The later pieces that the worker still holds, oldest first.
    queue: VecDeque<Extent>,
}

impl SentPieces {
    /// Starts counting for a new attempt, with the pieces that the unit has so far.
    pub(super) fn start(&mut self, unit: &Unit) {
        let pieces = unit.pieces();
        self.consumed = pieces.fold(Extent::default(), |sum, piece| sum.plus(Extent::of(piece)));
        self.queue.clear();
    }

    pub(super) fn enqueue(&mut self, piece: &Piece) {
        self.queue.push_back(Extent::of(piece));
    }

    pub(super) fn consume_oldest(&mut self) {
        let piece = self.queue.pop_front().unwrap_or_default();
        self.consumed = self.consumed.plus(piece);
    }

    pub(super) fn queued(&self) -> Extent {
        let pieces = self.queue.iter().copied();
        pieces.fold(Extent::default(), Extent::plus)
    }

    pub(super) fn total(&self) -> Extent {
        self.consumed.plus(self.queued())
    }
}

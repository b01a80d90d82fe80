//! What a large transaction touches: its tables, each as a whole.
//!
//! Its rows are not looked at, which would cost as much memory as it must not take. While it still
//! arrives, nothing is known of the rest, so it starts in order like a barrier; nothing stands
//! behind it in the log by then. With its last piece all its tables are known, and what changes
//! none of them need not wait for it.

use std::collections::HashSet;

use crate::dependency::footprint::{self, Footprint, Scope, Touch};
use crate::transaction::prepared;
use crate::transaction::unit::{Piece, Unit};

/// What a unit touches, kept in case the graph has to be made anew.
#[derive(Clone, Debug, Default)]
pub(super) struct UnitTouches {
    pub(super) scope: Scope,
    pub(super) keys: Vec<Touch>,
}

impl UnitTouches {
    /// Of a unit that runs alone: its keys say nothing more.
    pub(super) fn everything() -> Self {
        Self {
            scope: Scope::Barrier,
            keys: Vec::new(),
        }
    }
}

/// The tables of an open unit, as far as it has arrived.
#[derive(Debug, Default)]
pub(super) struct OpenUnitTables {
    touches: UnitTouches,
    known: HashSet<u64>,
}

impl OpenUnitTables {
    /// Of the pieces that are there.
    pub(super) fn of(unit: &Unit, footprint: &mut Footprint) -> Self {
        let mut wide = Self::default();
        for transaction in &unit.transactions {
            let gid = transaction.gid.as_deref();
            wide.touches.keys.extend(gid.map(prepared::touch));
            for piece in &transaction.pieces {
                wide.add(piece, footprint);
            }
        }
        wide
    }

    /// Another piece came.
    pub(super) fn add(&mut self, piece: &Piece, footprint: &mut Footprint) {
        footprint.clear();
        footprint::add_tables(piece, footprint);
        if footprint.scope != Scope::Keys {
            self.touches.scope = footprint.scope.clone();
        }
        for touch in &footprint.touches {
            if self.known.insert(touch.key) {
                self.touches.keys.push(*touch);
            }
        }
    }

    /// All of them, where nothing forbids to say so.
    pub(super) fn finish(self) -> Option<UnitTouches> {
        (self.touches.scope == Scope::Keys).then_some(self.touches)
    }
}

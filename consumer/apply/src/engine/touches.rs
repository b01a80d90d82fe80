//! The conflict keys that are kept with a unit.
//!
//! A large transaction has one key for each table, because keys for its rows would exceed the
//! memory limit. While it arrives, its remaining tables are unknown, so it conflicts with every
//! unit, and starts in order. No later unit is delayed, because none has been read yet. After its
//! last piece, only units that use one of its tables wait for it, unless it must run alone.

use std::collections::HashSet;

use crate::dependency::footprint::{self, Footprint, Scope, Touch};
use crate::transaction::prepared;
use crate::transaction::unit::{Piece, Unit};

/// A unit's conflict keys, which are kept to rebuild the DAG.
#[derive(Clone, Debug, Default)]
pub(super) struct UnitTouches {
    pub(super) scope: Scope,
    pub(super) keys: Vec<Touch>,
}

impl UnitTouches {
    /// The value for a unit that conflicts with every other unit, and therefore needs no keys.
    pub(super) fn everything() -> Self {
        Self {
            scope: Scope::Barrier,
            keys: Vec::new(),
        }
    }
}

/// The tables that an open unit has changed so far.
#[derive(Debug, Default)]
pub(super) struct OpenUnitTables {
    touches: UnitTouches,
    known: HashSet<u64>,
}

impl OpenUnitTables {
    /// Collects the tables of the pieces that have arrived. `scratch` is overwritten.
    pub(super) fn collect(unit: &Unit, scratch: &mut Footprint) -> Self {
        let mut tables = Self::default();
        for transaction in &unit.transactions {
            let gid = transaction.gid.as_deref();
            tables.touches.keys.extend(gid.map(prepared::touch_gid));
            for piece in &transaction.pieces {
                tables.add(piece, scratch);
            }
        }
        tables
    }

    pub(super) fn add(&mut self, piece: &Piece, scratch: &mut Footprint) {
        scratch.clear();
        footprint::add_tables(piece, scratch);
        if scratch.scope != Scope::Keys {
            self.touches.scope = scratch.scope.clone();
        }
        for touch in &scratch.touches {
            if self.known.insert(touch.key) {
                self.touches.keys.push(*touch);
            }
        }
    }

    /// Returns the keys of all tables, or `None` if some change requires the unit to run alone.
    pub(super) fn finish(self) -> Option<UnitTouches> {
        (self.touches.scope == Scope::Keys).then_some(self.touches)
    }
}

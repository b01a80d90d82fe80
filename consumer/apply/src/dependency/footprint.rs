//! Finds a transaction's footprint: the conflict keys that it touches, and how it uses each.
//!
//! A key is a 64-bit hash of a change's values and of objects in the subscriber's catalog
//! ([`crate::table::keys`]). Values that the database considers equal always have the same key.
//! Different values may share a key too. [`crate::dependency::analyzer`] turns keys into
//! dependencies.
//!
//! It is always safe to give more values the same key, to touch a whole table, or to report that
//! the keys are unknown ([`Scope::Lane`]). Each of these only makes more units wait.

mod trace;

use crate::keyplan::plan::Plan;
use crate::keyplan::reason::SerialReason;
pub use crate::keyplan::touch::{Access, Scope, SpaceId, Touch};

use std::collections::HashMap;
use std::sync::Arc;

use self::trace::TraceScratch;
use super::traded_values::TradedValues;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::plan::SignatureSubject;
use crate::transaction::prepared;
use crate::transaction::unit::{Piece, Transaction};

/// The conflict keys of one unit. Reuse one value for all units of a lane, in order: it remembers
/// table definitions, so that the first change under a new definition waits for earlier changes.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The keys that the unit touches, possibly with duplicates.
    pub touches: Vec<Touch>,
    /// Whether `touches` is complete, or the unit must run alone.
    pub scope: Scope,
    /// The last table that forced the unit to run alone ([`Scope::Lane`]); 0 if it is unmapped.
    pub alone: SpaceId,
    /// Each transaction's tables and indexes that have one key for all rows or values, and why.
    pub serial: Vec<(SpaceId, SerialReason)>,
    /// The number of transactions that have an entry in `serial`.
    pub serial_transactions: u64,
    /// The index in `serial` of the current transaction's first entry.
    serial_from: usize,
    /// The tables whose new unique values wait for the changes that may have freed them.
    pub traded: TradedValues,
    /// For each change that [`add`] has seen, the index in `touches` at which its keys end.
    change_ends: Vec<usize>,
    /// The id of the last mapping that was compared with `signatures`.
    last_mapped: u64,
    signatures: HashMap<SignatureSubject, u64>,
    scratch: TraceScratch,
}

impl Footprint {
    /// Prepares for the next unit. The table definitions are kept.
    pub fn clear(&mut self) {
        self.touches.clear();
        self.scope = Scope::Keys;
        self.serial.clear();
        self.serial_transactions = 0;
        self.change_ends.clear();
    }

    /// Assigns the keys that were added since the last call to the next change.
    pub(super) fn end_change(&mut self) {
        self.change_ends.push(self.touches.len());
    }

    /// The keys of each change, in order. Empty if the unit has only keys for whole tables.
    pub(super) fn list_changes(&self) -> impl Iterator<Item = &[Touch]> {
        let starts = std::iter::once(&0).chain(&self.change_ends);
        let ranges = starts.zip(&self.change_ends);
        ranges.map(|(&start, &end)| &self.touches[start..end])
    }
}

/// Adds the transaction's conflict keys to `footprint`.
pub fn add(transaction: &Transaction, footprint: &mut Footprint) {
    footprint.serial_from = footprint.serial.len();
    if let Some(gid) = &transaction.gid {
        footprint.touches.push(prepared::touch_gid(gid));
    }
    for piece in &transaction.pieces {
        if piece.mapping_error().is_some() {
            footprint.scope = Scope::Lane(SerialReason::Unmapped);
            footprint.alone = SpaceId(0);
        }
        for change in piece.changes() {
            trace::add_change(change, piece.targets(), footprint);
            footprint.end_change();
        }
    }
    let is_serial = footprint.serial.len() > footprint.serial_from;
    footprint.serial_transactions += u64::from(is_serial);
}

/// Adds a whole-table key for each table that a large transaction's piece may touch. Reads no row.
pub fn add_tables(piece: &Piece, footprint: &mut Footprint) {
    if piece.mapping_error().is_some() {
        footprint.scope = Scope::Lane(SerialReason::Unmapped);
        footprint.alone = SpaceId(0);
    }
    let targets = piece.targets();
    let mut seen = vec![0_u8; targets.len()];
    for change in piece.changes() {
        let Some((operation, table)) = FiringOperation::of(change) else {
            // A TRUNCATE touches whole tables anyway.
            trace::add_change(change, targets, footprint);
            continue;
        };
        let table = table as usize;
        let bit = 1 << operation as u8;
        match seen.get_mut(table) {
            Some(operations) if *operations & bit != 0 => continue,
            Some(operations) => *operations |= bit,
            None => {}
        }
        trace::add_table(operation, targets.get(table), footprint);
    }
}

/// The key plans of the mapped tables in the transaction's pieces, possibly with duplicates.
pub(crate) fn plans(transaction: &Transaction) -> impl Iterator<Item = &Plan> {
    let targets = transaction.pieces.iter().flat_map(|piece| piece.targets());
    let mapped = targets.filter_map(|target| target.as_ref().ok());
    mapped.map(|mapped| mapped.conflict())
}

/// Names the OID `space` as `schema.table` or `schema.table (index)`, if the transaction knows it.
pub fn space_name(space: SpaceId, transaction: &Transaction) -> Option<Arc<str>> {
    plans(transaction).find_map(|plan| plan.name(space).cloned())
}

//! What a transaction touches: its conflict keys, and how it uses each.
//!
//! A key is a number of 64 bits; equal keys may be the same thing, different keys are not. Keys are
//! made from the subscriber's catalogue ([`crate::table::keys`]) and the values of a change, in a
//! form in which values that are equal to the database are alike.
//!
//! Owned here: which keys there are and how they are used. Not owned: who waits for whom because
//! of it ([`crate::dependency::analyzer`]), and the old values that the wire does not carry
//! ([`OldValues`]).
//!
//! It is always right to hash more values alike, to say that a whole table is touched, or that
//! nothing can be said ([`Scope::Lane`]): each of them only makes units wait.

pub(crate) mod ask;
mod trace;

use crate::keyplan::old::{NoOldValues, OldValues};
use crate::keyplan::plan::Plan;
use crate::keyplan::reason::SerialReason;
pub use crate::keyplan::touch::{Access, Scope, SpaceId, Touch};
pub use ask::old_row;

use std::collections::HashMap;
use std::sync::Arc;

use self::trace::TraceScratch;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::plan::SignatureSubject;
use crate::transaction::prepared;
use crate::transaction::unit::{Piece, Transaction};

/// What a unit touches. Made once and used again for every unit of a lane, in the order of the log:
/// it remembers the shapes of the tables, so that the first change under another shape of a table
/// waits for those under the shape before.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The keys; the same key may be there several times.
    pub touches: Vec<Touch>,
    /// How much they say.
    pub scope: Scope,
    /// The table because of which nothing can be said; 0 where it is not on the subscriber.
    pub alone: SpaceId,
    /// Tables and indexes of which one key stands for all values, and why: each once a transaction.
    pub serial: Vec<(SpaceId, SerialReason)>,
    /// Transactions that touch such a table or index.
    pub serial_transactions: u64,
    /// Where those of the present transaction begin.
    serial_from: usize,
    /// The table's key that was read last.
    last_table: Option<u64>,
    /// The mapping whose shape is known to be its table's.
    last_mapped: u64,
    /// The signature that each shape has now.
    shapes: HashMap<SignatureSubject, u64>,
    scratch: TraceScratch,
}

impl Footprint {
    /// Forgets the unit.
    pub fn clear(&mut self) {
        self.touches.clear();
        self.scope = Scope::Keys;
        self.serial.clear();
        self.serial_transactions = 0;
        self.last_table = None;
    }
}

/// Adds what the transaction touches.
pub fn add(transaction: &Transaction, old: &mut dyn OldValues, footprint: &mut Footprint) {
    footprint.serial_from = footprint.serial.len();
    if let Some(gid) = &transaction.gid {
        footprint.touches.push(prepared::touch(gid));
    }
    for piece in &transaction.pieces {
        if piece.mapping_error().is_some() {
            footprint.scope = Scope::Lane(SerialReason::Unmapped);
            footprint.alone = SpaceId(0);
        }
        for change in piece.changes() {
            trace::change(change, piece.targets(), old, footprint);
        }
    }
    let is_serial = footprint.serial.len() > footprint.serial_from;
    footprint.serial_transactions += u64::from(is_serial);
}

/// Adds the tables that a piece of a large transaction changes, each as a whole: its rows are not
/// looked at.
pub fn add_tables(piece: &Piece, footprint: &mut Footprint) {
    if piece.mapping_error().is_some() {
        footprint.scope = Scope::Lane(SerialReason::Unmapped);
        footprint.alone = SpaceId(0);
    }
    let targets = piece.targets();
    let mut seen = vec![0_u8; targets.len()];
    for change in piece.changes() {
        let Some((operation, table)) = FiringOperation::of(change) else {
            // A TRUNCATE names its tables as a whole anyway.
            trace::change(change, targets, &mut NoOldValues, footprint);
            continue;
        };
        let table = table as usize;
        let bit = 1 << operation as u8;
        match seen.get_mut(table) {
            Some(operations) if *operations & bit != 0 => continue,
            Some(operations) => *operations |= bit,
            None => {}
        }
        trace::whole(operation, targets.get(table), footprint);
    }
}

/// The plans of the tables that the transaction changes; one for each of its pieces at least.
pub(crate) fn plans(transaction: &Transaction) -> impl Iterator<Item = &Plan> {
    let targets = transaction.pieces.iter().flat_map(|piece| piece.targets());
    let mapped = targets.filter_map(|target| target.as_ref().ok());
    mapped.map(|mapped| mapped.conflict())
}

/// `schema.table`, or `schema.table (index)`; none if no table of the transaction has it.
pub fn space_name(space: SpaceId, transaction: &Transaction) -> Option<Arc<str>> {
    plans(transaction).find_map(|plan| plan.name(space).cloned())
}

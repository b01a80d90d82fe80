//! Plans for tables of many partitions.
//!
//! A statement is planned once, for whatever values it will have, and so for all partitions: each
//! time it runs the server locks every one of them. Of 64 that costs no more than a plan for each
//! row does. Of thousands it takes seconds, and more locks than the server has room for. So a unit
//! that changes such a table has its statements planned for their own values: then only the
//! partition of the row is locked, as by native replication.

use walbraid_apply::unit::{Piece, Unit};

use crate::subscriber::session::PRUNE;
use crate::worker::driver::Worker;
use crate::worker::flight::Step;

impl Worker {
    /// Behind BEGIN: has statements planned for their own values, if the unit changes a table of
    /// many partitions.
    pub(crate) fn prune_unit(&mut self, unit: &Unit) {
        self.prunes = false;
        for piece in unit.transactions.iter().flat_map(|one| &one.pieces) {
            self.prune(piece);
        }
    }

    /// The same for one more piece; once is enough for a unit.
    pub(crate) fn prune(&mut self, piece: &Piece) {
        let mut targets = piece.targets().iter().flatten();
        if self.prunes || !targets.any(|mapped| mapped.relation().hindrances.many_partitions) {
            return;
        }
        self.prunes = true;
        self.frame(PRUNE, Step::Set);
    }
}

//! Builds transactions from `walbraid.parked`, which holds the changes that arrived while their
//! table was being copied. They were already checked for duplicates and gaps.

use std::sync::Arc;

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{Change, LinkKind};
use walbraid_schemas::lsn::Lsn;

use super::{ArrivingLink, Buffer, Buffered, to_piece};
use crate::mapping::Mapped;
use crate::transaction::parked::Parked;
use crate::transaction::unit::{Ending, Transaction};

/// Changes that were set aside during a table copy, with the table that they are applied to.
#[derive(Debug)]
pub struct ParkedRecord {
    /// The commit LSN of its transaction.
    pub commit_lsn: Lsn,
    /// The decoded row.
    pub parked: Parked,
    /// The subscriber's table.
    pub mapped: Arc<Mapped>,
    /// The size of the stored changes.
    pub size_bytes: usize,
    /// Whether it is the last row of its transaction.
    pub is_last: bool,
}

impl ParkedRecord {
    /// Creates a record with `is_last` set to false.
    pub fn new(commit_lsn: Lsn, parked: Parked, mapped: Arc<Mapped>, size_bytes: usize) -> Self {
        Self {
            commit_lsn,
            parked,
            mapped,
            size_bytes,
            is_last: false,
        }
    }
}

impl Buffer {
    /// Adds changes set aside during a table copy. They have no end LSN, so commit LSN + 1 is used.
    pub(crate) fn replay(&mut self, record: ParkedRecord, out: &mut Vec<Buffered>) {
        let Parked {
            xid,
            commit_time_us,
            mut changes,
        } = record.parked;
        self.link.get_or_insert_with(|| {
            ArrivingLink::of(Transaction {
                kind: LinkKind::Transaction,
                xid,
                commit_lsn: record.commit_lsn,
                commit_time_us,
                gid: None,
                origin: None,
                pieces: Vec::new(),
                first_offset: 0,
                ending: None,
            })
        });
        let mut targets = vec![Ok(record.mapped)];
        // The other tables of a TRUNCATE are emptied separately. A dummy parked table represents
        // them, which selects the statement that tolerates their foreign keys.
        for change in &mut changes {
            if let Change::Truncate { tables, .. } = change {
                tables.push(targets.len() as u32);
                targets.push(Ok(Arc::new(Mapped::parked(0, 0, 0))));
            }
        }
        let end_lsn = Lsn(record.commit_lsn.0.saturating_add(1));
        let ending = record.is_last.then(|| Ending {
            end_lsn,
            commit_time_us,
            last_offset: 0,
            position: Position {
                end_lsn,
                ..self.position()
            },
            claim_changed: false,
            store: None,
        });
        self.advance(to_piece(changes, targets, record.size_bytes), ending, out);
    }
}

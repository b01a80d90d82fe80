//! The streamed transactions that are open.
//!
//! Owns which of what is kept of a streamed transaction is still wanted. Does not own the kept
//! bytes: it counts them, and says how many stay.
//!
//! Savepoints nest, and the changes of a transaction come in the order of the WAL whatever
//! subtransaction they belong to. So when a subtransaction is rolled back, everything behind its
//! first change was made within the savepoint that is rolled back, and goes with it: what is kept
//! is cut there, and nothing that was rolled back takes any room. The server names each
//! subtransaction of the savepoint, the inner ones first. (PostgreSQL's own apply worker cuts its
//! files likewise.) One whose changes did not come yet has no place here, and there is nothing to
//! cut. A logical message carries the top-level xid wherever it was made, so a cut can keep or
//! remove it wrongly (see `MessageDoubts`).
//!
//! A rollback may be told of a transaction of which no block came (seen on 18, for one that had
//! ended before it was decoded): there is nothing to take back.
//!
//! And one may not be told (see [`crate::assembler::event::Sealed::rolled_back`]). What is kept of
//! such a subtransaction cannot be cut off when its transaction is complete, as valid rows may lie
//! behind.
//!
//! Bound: one entry of a few bytes for each subtransaction that has a change and was not rolled
//! back.

use std::collections::HashMap;

use walbraid_schemas::{Lsn, Origin};

use crate::error::Undecodable;

/// Streamed transactions by their top-level xid.
#[derive(Debug, Default)]
pub(crate) struct StreamedTransactions {
    open: HashMap<u32, StreamedTransaction>,
}

/// The reasons why the blocks of a transaction may not hold exactly its committed logical messages.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct MessageDoubts {
    /// A block had a message that does not name its subtransaction.
    pub(crate) has_message: bool,
    /// The publisher reported the rollback of a subtransaction.
    pub(crate) has_rollback: bool,
}

/// One streamed transaction.
#[derive(Debug, Default)]
pub(crate) struct StreamedTransaction {
    /// Where it was replicated from.
    pub(crate) origin: Option<Origin>,
    pub(crate) doubts: MessageDoubts,
    length: u64,
    first_of: HashMap<u32, u64>,
    /// The same, in the order of their places.
    order: Vec<(u64, u32)>,
}

impl StreamedTransactions {
    /// A block of a transaction opens.
    pub(crate) fn start(&mut self, lsn: Lsn, xid: u32, first: bool) -> Result<(), Undecodable> {
        let state = match (first, self.open.contains_key(&xid)) {
            (true, false) => {
                self.open.insert(xid, StreamedTransaction::default());
                return Ok(());
            }
            (false, true) => return Ok(()),
            (true, true) => "the first block of its transaction was already received",
            (false, false) => "the first block of its transaction was not received",
        };
        Err(Undecodable::OutOfOrder {
            lsn,
            kind: "Stream Start",
            state,
        })
    }

    pub(crate) fn get(
        &mut self,
        lsn: Lsn,
        kind: &'static str,
        xid: u32,
    ) -> Result<&mut StreamedTransaction, Undecodable> {
        self.open.get_mut(&xid).ok_or(unknown(lsn, kind))
    }

    /// A transaction is complete, or gone.
    pub(crate) fn end(
        &mut self,
        lsn: Lsn,
        kind: &'static str,
        xid: u32,
    ) -> Result<StreamedTransaction, Undecodable> {
        self.open.remove(&xid).ok_or(unknown(lsn, kind))
    }

    /// Takes a subtransaction out that was rolled back. Returns how many bytes of its transaction
    /// stay; none if all do.
    pub(crate) fn cut(&mut self, xid: u32, subxid: u32) -> Option<u64> {
        self.open.get_mut(&xid)?.cut(subxid)
    }

    /// Forgets a transaction. Returns whether it was open.
    pub(crate) fn forget(&mut self, xid: u32) -> bool {
        self.open.remove(&xid).is_some()
    }
}

fn unknown(lsn: Lsn, kind: &'static str) -> Undecodable {
    Undecodable::OutOfOrder {
        lsn,
        kind,
        state: "no block of its transaction was received",
    }
}

impl StreamedTransaction {
    /// Something of this subtransaction is kept, at the end.
    pub(crate) fn keep(&mut self, subxid: u32, size_bytes: usize) {
        if !self.first_of.contains_key(&subxid) {
            self.first_of.insert(subxid, self.length);
            self.order.push((self.length, subxid));
        }
        self.length += size_bytes as u64;
    }

    /// The subtransactions of which something is kept.
    pub(crate) fn subtransactions(&self, xid: u32) -> Vec<u32> {
        let all = self.order.iter().map(|(_, subxid)| *subxid);
        all.filter(|subxid| *subxid != xid).collect()
    }

    fn cut(&mut self, subxid: u32) -> Option<u64> {
        self.doubts.has_rollback = true;
        let length = *self.first_of.get(&subxid)?;
        while let Some((_, gone)) = self.order.pop_if(|(first, _)| *first >= length) {
            self.first_of.remove(&gone);
        }
        self.length = length;
        Some(length)
    }
}

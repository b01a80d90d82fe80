//! The operations that a unit performs on the store of prepared transactions.

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::lsn::Lsn;

/// What a target transaction does to the store, beside its rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreCall {
    /// The global id.
    pub gid: Arc<str>,
    /// The publisher's transaction id.
    pub xid: u32,
    /// What is done.
    pub act: StoreAct,
}

/// What is done to a prepared transaction in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreAct {
    /// It comes; its records were added by the pieces of the transaction.
    Prepare {
        /// Where its PREPARE record starts.
        prepare_lsn: Lsn,
        /// How many records there are.
        pieces: u32,
        /// Bytes of them.
        size_bytes: u64,
    },
    /// Its rows were applied: the records go, a marker stays.
    Commit,
    /// It goes.
    Rollback {
        /// Where its PREPARE record ends; `0/0` if the store may have nothing of it.
        prepare_end_lsn: Lsn,
    },
}

/// A record of a prepared transaction, as it is kept in the store.
#[derive(Clone, Debug)]
pub struct StoredRecord {
    /// The global id.
    pub gid: Arc<str>,
    /// Where its PREPARE record starts.
    pub prepare_lsn: Lsn,
    /// Its place among the records of the transaction, from 0.
    pub number: u32,
    /// The record as it came.
    pub record: Bytes,
}

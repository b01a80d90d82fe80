//! The operations that a unit performs on the store of prepared transactions.

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::lsn::Lsn;

/// An operation on the store of prepared transactions. It commits with the unit's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreCall {
    /// The prepared transaction's global id.
    pub gid: Arc<str>,
    /// The publisher's transaction id.
    pub xid: u32,
    /// The operation.
    pub act: StoreAct,
}

/// The kind of operation on the store of prepared transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreAct {
    /// Registers the prepared transaction. The unit's pieces have already inserted its records.
    Prepare {
        /// The LSN at which the PREPARE's WAL record starts.
        prepare_lsn: Lsn,
        /// The number of stored records.
        pieces: u32,
        /// The total size of the stored records.
        size_bytes: u64,
    },
    /// Deletes the records of an applied transaction. A row remains that marks the gid as applied.
    Commit,
    /// Deletes the prepared transaction without applying it.
    Rollback {
        /// The PREPARE's end LSN; `0/0` if the producer did not see it, so the store may lack it.
        prepare_end_lsn: Lsn,
    },
}

/// One Kafka record of a PREPARE, to be written to the store of prepared transactions.
#[derive(Clone, Debug)]
pub struct StoredRecord {
    /// The prepared transaction's global id.
    pub gid: Arc<str>,
    /// The LSN at which the PREPARE's WAL record starts.
    pub prepare_lsn: Lsn,
    /// The record's index in the transaction, from 0.
    pub number: u32,
    /// The undecoded record: its [`payload`](crate::transaction::record::Record::payload).
    pub record: Bytes,
}

//! A unit: the publisher transactions that are applied as one target transaction.
//!
//! A unit holds one transaction, or several consecutive ones if the subscriber lags. An **open**
//! unit holds the beginning of one transaction that is too large to buffer. Its other pieces reach
//! the worker as they arrive. It has no ending, because only the last record has the end LSN.

use std::sync::Arc;

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{Change, LinkKind, Origin};
use walbraid_schemas::lsn::Lsn;

use crate::mapping::{Mapped, MappingError, Target, table_of};
use crate::transaction::store_call::{StoreCall, StoredRecord};

/// A unit of fewer changes has no joins: their counts are read before its COMMIT goes out, and a
/// round trip is more than they save.
pub(crate) const JOIN_UNIT_CHANGES_MIN: usize = 64;

/// Identifies a unit. Ids increase in lane order, and an engine never reuses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitId(pub u64);

/// The changes of one record, or one change that was reassembled from several records.
#[derive(Debug, Default)]
pub struct Piece {
    targets: Vec<Target>,
    changes: Vec<Change>,
    size_bytes: usize,
    truncates: bool,
    defers: bool,
    /// The clock skew that the stream allows, if it resolves conflicts by comparing commit times.
    skew_ms: Option<u64>,
    mapping_error: Option<Arc<MappingError>>,
    stored: Option<StoredRecord>,
}

impl Piece {
    /// Creates a piece that writes a PREPARE's record to the store, and applies no change.
    pub fn stored(record: StoredRecord, size_bytes: usize) -> Self {
        Self {
            stored: Some(record),
            size_bytes,
            ..Self::default()
        }
    }

    /// The record to write to the store of prepared transactions, if the piece is of a PREPARE.
    pub fn record(&self) -> Option<&StoredRecord> {
        self.stored.as_ref()
    }

    /// Creates a piece that uses about `size_bytes` of memory. The changes' table numbers index
    /// `targets`. Drops changes to excluded tables, and replaces former enum labels.
    pub fn new(mut changes: Vec<Change>, targets: Vec<Target>, size_bytes: usize) -> Self {
        if targets.iter().flatten().any(|mapped| mapped.is_excluded()) {
            drop_excluded(&mut changes, &targets);
        }
        if targets.iter().flatten().any(|one| one.has_former_labels()) {
            replace_labels(&mut changes, &targets);
        }
        let truncates = changes
            .iter()
            .any(|change| matches!(change, Change::Truncate { .. }));
        let mapping_error = changes
            .iter()
            .find_map(|change| find_mapping_error(change, &targets));
        let handling = targets.iter().flatten().find_map(|one| one.handling());
        let guarded = handling.filter(|handling| handling.guards_groups);
        let mut mapped = targets.iter().flatten();
        Self {
            skew_ms: guarded.map(|handling| handling.clock_skew_ms),
            mapping_error: mapping_error.cloned(),
            defers: mapped.any(|mapped| mapped.relation().triggers.deferred),
            targets,
            changes,
            size_bytes,
            truncates,
            stored: None,
        }
    }

    /// The tables' mappings to the subscriber, indexed by the table number in a change.
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// The changes, in the order of the transaction.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Approximate memory use.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// True if a TRUNCATE is among the changes.
    pub fn truncates(&self) -> bool {
        self.truncates
    }

    /// True if one of the piece's tables has a deferred trigger on the subscriber.
    pub fn defers(&self) -> bool {
        self.defers
    }

    /// The error of the first change that cannot be mapped to the subscriber, if any.
    pub fn mapping_error(&self) -> Option<&Arc<MappingError>> {
        self.mapping_error.as_ref()
    }
}

fn drop_excluded(changes: &mut Vec<Change>, targets: &[Target]) {
    let is_applied = |table: &u32| match targets.get(*table as usize) {
        Some(Ok(mapped)) => !mapped.is_excluded(),
        _ => true,
    };
    changes.retain_mut(|change| match change {
        Change::Insert { table, .. }
        | Change::Update { table, .. }
        | Change::Delete { table, .. } => is_applied(table),
        Change::Truncate { tables, .. } => {
            tables.retain(is_applied);
            !tables.is_empty()
        }
        Change::Message { .. } => true,
    });
}

fn replace_labels(changes: &mut [Change], targets: &[Target]) {
    for change in changes {
        let Some(mapped) = table_of(change, targets) else {
            continue;
        };
        let (old, new) = match change {
            Change::Insert { new, .. } => (None, Some(new)),
            Change::Update { old, new, .. } => (old.as_mut(), Some(new)),
            Change::Delete { old, .. } => (Some(old), None),
            Change::Truncate { .. } | Change::Message { .. } => continue,
        };
        for row in old.map(|old| &mut old.row).into_iter().chain(new) {
            mapped.replace_labels(row);
        }
    }
}

fn find_mapping_error<'a>(change: &Change, targets: &'a [Target]) -> Option<&'a Arc<MappingError>> {
    let table_error = |table: &u32| targets.get(*table as usize)?.as_ref().err();
    match change {
        Change::Insert { table, .. } => match targets.get(*table as usize)? {
            Ok(mapped) => mapped.insert_error(),
            Err(error) => Some(error),
        },
        Change::Update { table, .. } | Change::Delete { table, .. } => table_error(table),
        Change::Truncate { tables, .. } => tables.iter().find_map(table_error),
        Change::Message { .. } => None,
    }
}

/// One WAL event (a *link*), such as a transaction, PREPARE, COMMIT PREPARED or logical message.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The kind of WAL event.
    pub kind: LinkKind,
    /// The publisher's transaction id.
    pub xid: u32,
    /// The start LSN of the last WAL record, such as the commit, the PREPARE or the message.
    pub commit_lsn: Lsn,
    /// The commit time on the publisher, in microseconds since 1970; 0 if there is none.
    pub commit_time_us: i64,
    /// The global id, if this is a PREPARE, COMMIT PREPARED or ROLLBACK PREPARED.
    pub gid: Option<Arc<str>>,
    /// The replication origin, if the transaction was replicated to the publisher.
    pub origin: Option<Origin>,
    /// The transaction's changes; for a PREPARE, the records to store.
    pub pieces: Vec<Arc<Piece>>,
    /// The Kafka offset of the transaction's first record.
    pub first_offset: i64,
    /// Where the transaction ends; `None` while its records are still arriving.
    pub ending: Option<Ending>,
}

/// Where a transaction, or a unit, ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// End LSN: the progress that the target transaction records.
    pub end_lsn: Lsn,
    /// The commit time. A non-transactional message inherits the last one read, or else has 0.
    pub commit_time_us: i64,
    /// The Kafka offset of the last record.
    pub last_offset: i64,
    /// The position from which reading resumes afterwards. `walbraid.progress` stores it.
    pub position: Position,
    /// True if `position` has another claim or options hash than the previous transaction's. A
    /// claim is the record by which a producer takes over the lane. The workers ignore this flag.
    pub claim_changed: bool,
    /// The operation on the store of prepared transactions that commits with the unit, if any.
    pub store: Option<Arc<StoreCall>>,
}

impl Transaction {
    /// True if this is the PREPARE TRANSACTION of `gid`.
    pub fn prepares(&self, gid: &str) -> bool {
        self.kind == LinkKind::Prepare && self.gid.as_deref() == Some(gid)
    }

    /// Describes the transaction for messages, by its xid, its gid if it has one, and its LSN.
    pub fn name(&self) -> String {
        let Self {
            xid,
            commit_lsn,
            gid,
            ..
        } = self;
        let ended = match self.kind {
            LinkKind::Prepare => "prepared",
            LinkKind::RollbackPrepared => "rolled back",
            _ => "committed",
        };
        match gid {
            Some(gid) => format!("transaction {xid}, gid {gid:?}, {ended} at {commit_lsn}"),
            None => format!("transaction {xid}, {ended} at {commit_lsn}"),
        }
    }

    /// True for PREPARE and ROLLBACK PREPARED, which apply no rows: they only change the store.
    pub fn is_only_kept(&self) -> bool {
        matches!(self.kind, LinkKind::Prepare | LinkKind::RollbackPrepared)
    }

    /// Approximate memory use.
    pub fn size_bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.size_bytes()).sum()
    }

    /// The number of changes.
    pub fn change_count(&self) -> usize {
        self.pieces.iter().map(|piece| piece.changes().len()).sum()
    }

    /// The error of the first change that cannot be mapped to the subscriber, if any.
    pub fn mapping_error(&self) -> Option<&Arc<MappingError>> {
        self.pieces.iter().find_map(|piece| piece.mapping_error())
    }

    /// True if the transaction has a TRUNCATE. It then shares no unit, and never runs out of order.
    pub fn is_barrier(&self) -> bool {
        self.pieces.iter().any(|piece| piece.truncates())
    }

    /// True if deferred triggers may fire at its commit. They must not see later transactions.
    pub fn defers(&self) -> bool {
        self.pieces.iter().any(|piece| piece.defers())
    }
}

/// The publisher transactions that are applied as one target transaction.
///
/// The target transaction always writes at least the lane's progress. The changes themselves may
/// write nothing, because their rows may be missing on the subscriber.
#[derive(Clone, Debug)]
pub struct Unit {
    /// The unit's id.
    pub id: UnitId,
    /// One transaction or several consecutive ones; exactly one if the unit is open.
    pub transactions: Vec<Transaction>,
}

impl Unit {
    /// Where the unit ends; `None` if it is open.
    pub fn ending(&self) -> Option<&Ending> {
        self.transactions.last()?.ending.as_ref()
    }

    /// True if the unit applies no rows, and only changes the store of prepared transactions.
    pub fn is_only_kept(&self) -> bool {
        self.transactions.iter().all(Transaction::is_only_kept)
    }

    /// True if the unit was formed before its last piece arrived. [`Extension`]s carry the rest.
    pub fn is_open(&self) -> bool {
        self.ending().is_none()
    }

    /// The pieces of all its transactions, in order.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &Arc<Piece>> {
        self.transactions.iter().flat_map(|one| &one.pieces)
    }

    /// The mappings of its pieces' tables, with duplicates. Excluded tables have only placeholders,
    /// which are left out.
    pub(crate) fn mappings(&self) -> impl Iterator<Item = &Arc<Mapped>> {
        let all = self.pieces().flat_map(|piece| piece.targets()).flatten();
        all.filter(|mapped| !mapped.is_excluded())
    }

    /// The allowed clock skew, if the unit has several transactions and its stream resolves
    /// conflicts by comparing commit times (a *guarded group*). Otherwise `None`.
    pub(crate) fn group_skew_ms(&self) -> Option<u64> {
        if self.transactions.len() < 2 {
            return None;
        }
        self.pieces().find_map(|piece| piece.skew_ms)
    }

    /// The Kafka offset of the unit's first record.
    pub fn first_offset(&self) -> i64 {
        self.transactions
            .first()
            .map_or(0, |transaction| transaction.first_offset)
    }

    /// True if any transaction of the unit has [`Ending::claim_changed`] set.
    pub fn claim_changed(&self) -> bool {
        let changed = |transaction: &Transaction| {
            transaction
                .ending
                .as_ref()
                .is_some_and(|ending| ending.claim_changed)
        };
        self.transactions.iter().any(changed)
    }

    /// Why a change cannot be mapped to the subscriber, if so. Its transaction has its own unit.
    pub fn mapping_error(&self) -> Option<&Arc<MappingError>> {
        self.transactions.first()?.mapping_error()
    }

    /// Approximate memory use.
    pub fn size_bytes(&self) -> usize {
        self.transactions.iter().map(Transaction::size_bytes).sum()
    }

    /// The number of changes.
    pub fn change_count(&self) -> usize {
        self.transactions
            .iter()
            .map(Transaction::change_count)
            .sum()
    }
}

/// The next piece of an open unit.
#[derive(Clone, Debug)]
pub struct Extension {
    /// The piece; it may hold no change.
    pub piece: Arc<Piece>,
    /// Where the transaction ends, if this is its last piece. The worker then records the progress
    /// and commits, or first reports the row counts.
    pub ending: Option<Ending>,
}

//! What becomes one target transaction.
//!
//! A unit holds one transaction of the publisher, or several consecutive ones when the subscriber
//! lags. It is either **whole**, or **open**: the beginning of one transaction too large to be kept
//! in memory, whose further pieces reach the worker as they arrive. An open unit has no ending yet:
//! its end LSN stands in its last record only.

use std::sync::Arc;

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{Change, LinkKind, Origin};
use walbraid_schemas::lsn::Lsn;

use crate::mapping::{MappingError, Target, table_of};
use crate::transaction::store_call::{StoreCall, StoredRecord};

/// Numbers units in the order of the log; never given twice by one engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitId(pub u64);

/// The changes of one record (or of several, where one change was cut into fragments).
#[derive(Debug, Default)]
pub struct Piece {
    targets: Vec<Target>,
    changes: Vec<Change>,
    size_bytes: usize,
    truncates: bool,
    defers: bool,
    /// The clock skew that the stream allows, if it compares commit times.
    skew_ms: Option<u64>,
    mapping_error: Option<Arc<MappingError>>,
    stored: Option<StoredRecord>,
}

impl Piece {
    /// A record of a prepared transaction: it is kept, and nothing of it is applied.
    pub fn stored(record: StoredRecord, size_bytes: usize) -> Self {
        Self {
            stored: Some(record),
            size_bytes,
            ..Self::default()
        }
    }

    /// The record to be kept, of a prepared transaction.
    pub fn record(&self) -> Option<&StoredRecord> {
        self.stored.as_ref()
    }

    /// A piece that holds about that many bytes; `targets` is what the changes' table numbers stand
    /// for. Changes of excluded tables are dropped, and former enum labels are replaced.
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
            .find_map(|change| mapping_error(change, &targets));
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

    /// What the changes' table numbers stand for.
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// The changes, in the order of the transaction.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Memory that it holds, about.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// True if a TRUNCATE is among the changes.
    pub fn truncates(&self) -> bool {
        self.truncates
    }

    /// True if triggers of the subscriber may wait for the end of its transaction.
    pub fn defers(&self) -> bool {
        self.defers
    }

    /// The mapping error that applying the piece meets, if it meets one.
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

fn mapping_error<'a>(change: &Change, targets: &'a [Target]) -> Option<&'a Arc<MappingError>> {
    let failed = |table: &u32| targets.get(*table as usize)?.as_ref().err();
    match change {
        Change::Insert { table, .. } => match targets.get(*table as usize)? {
            Ok(mapped) => mapped.insert_error(),
            Err(error) => Some(error),
        },
        Change::Update { table, .. } | Change::Delete { table, .. } => failed(table),
        Change::Truncate { tables, .. } => tables.iter().find_map(failed),
        Change::Message { .. } => None,
    }
}

/// A link of the chain: a transaction of the publisher, its PREPARE, what became of that, or a
/// message on its own.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// What kind of link it is.
    pub kind: LinkKind,
    /// The publisher's transaction id.
    pub xid: u32,
    /// LSN of its commit record.
    pub commit_lsn: Lsn,
    /// When it committed on the publisher, microseconds since 1970.
    pub commit_time_us: i64,
    /// The global id of a prepared one.
    pub gid: Option<Arc<str>>,
    /// Where the publisher itself had it from.
    pub origin: Option<Origin>,
    /// Its changes.
    pub pieces: Vec<Arc<Piece>>,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Where it ends; none while the transaction is open.
    pub ending: Option<Ending>,
}

/// Where a transaction, or a unit, ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// End LSN: the progress that the target transaction records.
    pub end_lsn: Lsn,
    /// Commit time of the last transaction; a message outside of one has that of the link before.
    pub commit_time_us: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// The reader's position behind it: to be kept in the lane's row where `claim_changed`.
    pub position: Position,
    /// The position's claim is not that of the transaction before: the lane's row must be written
    /// in the same target transaction.
    pub claim_changed: bool,
    /// What is done to the store of prepared transactions in the same target transaction.
    pub store: Option<Arc<StoreCall>>,
}

impl Transaction {
    /// True if it is a PREPARE TRANSACTION under that gid.
    pub fn prepares(&self, gid: &str) -> bool {
        self.kind == LinkKind::Prepare && self.gid.as_deref() == Some(gid)
    }

    /// How messages name it: a prepared one is known by its gid.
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

    /// True if its rows, if it has any, are not applied with it.
    pub fn is_only_kept(&self) -> bool {
        matches!(self.kind, LinkKind::Prepare | LinkKind::RollbackPrepared)
    }

    /// Memory that it holds, about.
    pub fn size_bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.size_bytes()).sum()
    }

    /// How many changes it has.
    pub fn change_count(&self) -> usize {
        self.pieces.iter().map(|piece| piece.changes().len()).sum()
    }

    /// The mapping error that applying it meets, if it meets one.
    pub fn mapping_error(&self) -> Option<&Arc<MappingError>> {
        self.pieces.iter().find_map(|piece| piece.mapping_error())
    }

    /// True if everything before must be committed first, and everything behind must wait.
    pub fn is_barrier(&self) -> bool {
        self.pieces.iter().any(|piece| piece.truncates())
    }

    /// True if triggers of the subscriber wait for its end, and must find the rows as it left them.
    pub fn defers(&self) -> bool {
        self.pieces.iter().any(|piece| piece.defers())
    }
}

/// What becomes one target transaction.
///
/// Its target transaction always writes, if only the lane's progress: it cannot be told beforehand
/// whether any of its changes does, since rows may be missing.
#[derive(Clone, Debug)]
pub struct Unit {
    /// Its number.
    pub id: UnitId,
    /// One transaction or several consecutive ones; exactly one if the unit is open.
    pub transactions: Vec<Transaction>,
}

impl Unit {
    /// Where the unit ends; none while it is open.
    pub fn ending(&self) -> Option<&Ending> {
        self.transactions.last()?.ending.as_ref()
    }

    /// True if it changes nothing but the store.
    pub fn is_only_kept(&self) -> bool {
        self.transactions.iter().all(Transaction::is_only_kept)
    }

    /// True if further pieces follow.
    pub fn is_open(&self) -> bool {
        self.ending().is_none()
    }

    /// The allowed clock skew if the unit is a *guarded group*: it has several transactions of a
    /// stream that compares commit times.
    pub(crate) fn group_skew_ms(&self) -> Option<u64> {
        if self.transactions.len() < 2 {
            return None;
        }
        let mut pieces = self.transactions.iter().flat_map(|one| &one.pieces);
        pieces.find_map(|piece| piece.skew_ms)
    }

    /// Offset of the first record.
    pub fn first_offset(&self) -> i64 {
        self.transactions
            .first()
            .map_or(0, |transaction| transaction.first_offset)
    }

    /// True if some transaction of the unit changes the claim that the lane's row holds.
    pub fn claim_changed(&self) -> bool {
        let changed = |transaction: &Transaction| {
            transaction
                .ending
                .as_ref()
                .is_some_and(|ending| ending.claim_changed)
        };
        self.transactions.iter().any(changed)
    }

    /// The mapping error that applying it meets, if it meets one: a transaction that has one stands
    /// alone in its unit (`transaction::window`).
    pub fn mapping_error(&self) -> Option<&Arc<MappingError>> {
        self.transactions.first()?.mapping_error()
    }

    /// Memory that it holds, about.
    pub fn size_bytes(&self) -> usize {
        self.transactions.iter().map(Transaction::size_bytes).sum()
    }

    /// How many changes it has.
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
    /// With the last piece: where the transaction ends. The worker then records the progress
    /// and commits, or reports the counts first.
    pub ending: Option<Ending>,
}

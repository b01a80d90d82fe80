//! Finds the operations that must run alone, mainly because they run user code on the subscriber.
//!
//! A trigger or rule that fires in replica mode, or a function that one of the table's expressions
//! calls, may read and write any row. The conflict keys of a change that runs one are unknown,
//! unless the user declares the table safe.
//!
//! An UPDATE that moves a row to another partition, or changes a `GENERATED ALWAYS` identity
//! column, becomes a DELETE and an INSERT on the subscriber, and fires their triggers.

use std::sync::Arc;

use walbraid_schemas::envelope::Change;

use super::reason::SerialReason;
use crate::table::column::MappedColumn;
use crate::table::keys::{Call, Firing};
use crate::table::lookup::Lookup;
use crate::table::relation::{Relation, RelationKind};

/// The kind of a change. It is the index into `Plan::lane`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FiringOperation {
    Insert,
    /// An UPDATE without an old tuple: the key is unchanged.
    Update,
    /// An UPDATE with an old tuple: the key may have changed.
    UpdateOfKey,
    Delete,
    Truncate,
}

const ALL: [FiringOperation; 5] = [
    FiringOperation::Insert,
    FiringOperation::Update,
    FiringOperation::UpdateOfKey,
    FiringOperation::Delete,
    FiringOperation::Truncate,
];

impl FiringOperation {
    /// The operation and the table of a row change.
    pub(crate) fn of(change: &Change) -> Option<(Self, u32)> {
        match change {
            Change::Insert { table, .. } => Some((Self::Insert, *table)),
            Change::Update {
                table, old: None, ..
            } => Some((Self::Update, *table)),
            Change::Update { table, .. } => Some((Self::UpdateOfKey, *table)),
            Change::Delete { table, .. } => Some((Self::Delete, *table)),
            Change::Truncate { .. } | Change::Message { .. } => None,
        }
    }
}

/// For each operation, the reason that it must run alone, if there is one.
pub(crate) fn lane(
    relation: &Relation,
    columns: &[MappedColumn],
    lookup: &Lookup,
) -> [Option<SerialReason>; 5] {
    let keys = &relation.keys;
    let nothing_finds = matches!(lookup, Lookup::Nothing);
    ALL.map(|operation| {
        let finds = !matches!(
            operation,
            FiringOperation::Insert | FiringOperation::Truncate
        );
        if nothing_finds && finds {
            return Some(SerialReason::NoIdentity);
        }
        if keys.declared_safe {
            return None;
        }
        if keys.row_security {
            return Some(SerialReason::RowSecurity);
        }
        let moves = moves(operation, relation, columns, lookup);
        let fires = |firing: &&Firing| {
            runs(firing, operation) || (moves && (firing.insert || firing.delete))
        };
        if let Some(firing) = keys.fires.iter().find(fires) {
            let name = Arc::clone(&firing.name);
            return Some(SerialReason::Trigger { name });
        }
        let called = |call: &&Call| calls(call, operation, columns);
        let function = Arc::clone(&keys.calls.iter().find(called)?.function);
        Some(SerialReason::ForeignTableExpression { function })
    })
}

/// Whether the operation may run as a DELETE and an INSERT. A unique key of a partitioned table
/// includes the partition key, so a row stays in its partition if that key is unchanged.
fn moves(
    operation: FiringOperation,
    relation: &Relation,
    columns: &[MappedColumn],
    lookup: &Lookup,
) -> bool {
    let is_partitioned = relation.kind == RelationKind::Partitioned;
    match operation {
        FiringOperation::Update => {
            let by_key = matches!(lookup, Lookup::Unique(_));
            (is_partitioned && !by_key) || columns.iter().any(MappedColumn::may_move)
        }
        FiringOperation::UpdateOfKey => {
            is_partitioned || columns.iter().any(|mapped| mapped.always)
        }
        FiringOperation::Insert | FiringOperation::Delete | FiringOperation::Truncate => false,
    }
}

fn runs(firing: &Firing, operation: FiringOperation) -> bool {
    match operation {
        FiringOperation::Insert => firing.insert,
        FiringOperation::Update | FiringOperation::UpdateOfKey => firing.update,
        FiringOperation::Delete => firing.delete,
        FiringOperation::Truncate => firing.truncate,
    }
}

/// Whether the operation calls the function. A default is evaluated only for a column that is not
/// published.
fn calls(call: &Call, operation: FiringOperation, columns: &[MappedColumn]) -> bool {
    match (operation, call.default_of) {
        (FiringOperation::Insert, Some(place)) => {
            !columns.iter().any(|mapped| mapped.column == place)
        }
        (
            FiringOperation::Insert | FiringOperation::Update | FiringOperation::UpdateOfKey,
            None,
        ) => true,
        _ => false,
    }
}

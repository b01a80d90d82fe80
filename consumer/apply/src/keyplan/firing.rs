//! Where nothing can be said: what the subscriber runs by itself when a change is applied.
//!
//! A trigger or rule that fires in replica mode, and a function called by an expression of the
//! table, may read and write any row. Nothing can be said of a change that runs one, unless the
//! user declares the table safe.
//!
//! An UPDATE that takes a row to another partition, or that changes what no UPDATE may name, is
//! DELETE and INSERT to the subscriber, and fires what these fire.

use std::sync::Arc;

use walbraid_schemas::envelope::Change;

use super::reason::SerialReason;
use crate::table::column::MappedColumn;
use crate::table::keys::{Call, Firing};
use crate::table::lookup::Lookup;
use crate::table::relation::{Relation, RelationKind};

/// Places in [`super::plan::Plan::lane`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum FiringOperation {
    Insert,
    /// An UPDATE without an old tuple: the key is as it was.
    Update,
    /// An UPDATE with one: it may be another.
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
    /// What the change of a row is, and its table.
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

/// Why nothing can be said of each operation.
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

/// The operation may be DELETE and INSERT. A key of a partitioned table has the columns that decide
/// which partition a row is in.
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

/// A default runs only where the row brings no value.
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

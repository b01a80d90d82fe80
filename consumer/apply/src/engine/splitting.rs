//! Decides whether a unit's early changes may run ahead of its late ones, and judges its size.

use std::collections::HashSet;

use crate::dependency::late::LateChanges;
use crate::mapping::{Mapped, table_of};
use crate::transaction::unit::Unit;

/// Whether the unit's independent changes may run in another order.
///
/// A logical slot would decode them in the new order. Parked and skipped changes are stored, to be
/// read in their order. A unit that compares commit times must not hold its locks for long.
///
/// Between units, a missed conflict ends in a lock wait, an error or a missing row. Within one, two
/// updates of a row would trade places unnoticed. One mapping always gives a row the same key, so a
/// unit that has two mappings of a table stays whole.
pub(super) fn may_reorder(unit: &Unit) -> bool {
    let is_observed = |mapped: &Mapped| {
        mapped.has_reader()
            || mapped.is_parking()
            || mapped.skipped_in().is_some()
            || mapped.handling().is_some_and(|one| one.guards_groups)
    };
    let (mut ids, mut oids, mut names) = (HashSet::new(), HashSet::new(), HashSet::new());
    let mut mappings = unit.mappings().filter(|mapped| ids.insert(mapped.id()));
    unit.transactions.iter().all(|one| one.gid.is_none())
        && mappings.all(|mapped| {
            let relation = mapped.relation();
            !is_observed(mapped) && oids.insert(relation.oid) && names.insert(relation.sql())
        })
}

/// Whether the unit's late changes would keep `workers` from overlapping well. Changes that are
/// merged do not count: a hot row costs one statement, however large the unit is.
pub(super) fn is_crowded(unit: &Unit, late: &LateChanges, workers: usize) -> bool {
    let tables = unit.pieces().flat_map(|piece| {
        let changes = piece.changes().iter();
        changes.map(|change| table_of(change, piece.targets()))
    });
    let (mut single, mut single_late) = (0, 0);
    for (number, table) in tables.enumerate() {
        if table.is_some_and(|mapped| !mapped.batch().allowed.fold) {
            single += 1;
            single_late += usize::from(late.contains(number));
        }
    }
    2 * workers * single_late > single
}

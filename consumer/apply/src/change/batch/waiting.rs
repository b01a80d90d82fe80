//! The batches or folds that wait, indexed by table.
//!
//! Invariant: the order between two entries never matters. Before a caller inserts one, it takes
//! those that interact with its table. So a relation has at most one entry.

use std::collections::BTreeMap;

use crate::mapping::Mapped;
use crate::sql::batch_form::BatchReach;

/// The memory that a waiting table takes beside its rows.
pub(crate) const TABLE_BYTES: usize = 512;

#[derive(Debug)]
struct WaitingEntry<T> {
    arrival: u64,
    mapping_id: u64,
    value: T,
}

/// One value for each table. Values are taken in the order of their arrival.
#[derive(Debug)]
pub(crate) struct WaitingTables<T> {
    /// By reach, and then by relation OID.
    entries: BTreeMap<BatchReach, BTreeMap<u32, WaitingEntry<T>>>,
    arrivals: u64,
}

impl<T> Default for WaitingTables<T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            arrivals: 0,
        }
    }
}

impl<T> WaitingTables<T> {
    pub(crate) fn get_mut(&mut self, mapped: &Mapped) -> Option<&mut T> {
        let tables = self.entries.get_mut(&mapped.reach())?;
        let entry = tables.get_mut(&mapped.relation().oid)?;
        (entry.mapping_id == mapped.id()).then_some(&mut entry.value)
    }

    pub(crate) fn insert(&mut self, mapped: &Mapped, value: T) {
        self.arrivals += 1;
        let entry = WaitingEntry {
            arrival: self.arrivals,
            mapping_id: mapped.id(),
            value,
        };
        let tables = self.entries.entry(mapped.reach()).or_default();
        let replaced = tables.insert(mapped.relation().oid, entry);
        assert!(replaced.is_none(), "a relation waits only once");
    }

    /// Takes the values that must precede a change of `table`, or all values if it is `None`.
    pub(crate) fn take_before(&mut self, table: Option<&Mapped>) -> Vec<T> {
        let mut due: Vec<WaitingEntry<T>> = Vec::new();
        for (reach, tables) in &mut self.entries {
            match table.filter(|mapped| !mapped.reach().meets(*reach)) {
                Some(mapped) => due.extend(tables.remove(&mapped.relation().oid)),
                None => due.extend(std::mem::take(tables).into_values()),
            }
        }
        due.sort_unstable_by_key(|entry| entry.arrival);
        due.into_iter().map(|entry| entry.value).collect()
    }
}

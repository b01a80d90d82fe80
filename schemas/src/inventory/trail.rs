//! Decides for each table whether the DDL capture recorded every command between two inventories.
//!
//! PostgreSQL can skip enabled event triggers, and a crash empties the capture's memory. The
//! differences between two inventories therefore count unless the table's trail connects them.

use serde::{Deserialize, Serialize};

use super::column::pairs;
use super::{ALTERED, Difference, Inventory, Member, MemberColumn, Storage};
use crate::lsn::Lsn;

/// The capture's account of one table.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "(u32, i32, i32)", into = "(u32, i32, i32)")]
pub struct TableTrail {
    pub(super) oid: u32,
    /// A hash of the table's names, partition tree, publications and columns.
    stamp: i32,
    /// The stamp from which on every command was captured; 0 for the table's creation.
    since: i32,
}

impl From<(u32, i32, i32)> for TableTrail {
    fn from((oid, stamp, since): (u32, i32, i32)) -> Self {
        Self { oid, stamp, since }
    }
}

impl From<TableTrail> for (u32, i32, i32) {
    fn from(trail: TableTrail) -> Self {
        (trail.oid, trail.stamp, trail.since)
    }
}

impl Inventory {
    pub(super) fn find_trail(&self, oid: u32) -> Option<TableTrail> {
        let at = self.trails.binary_search_by_key(&oid, |trail| trail.oid);
        Some(self.trails[at.ok()?])
    }

    /// Whether the capture has kept its memory between this inventory and `next`. `None` if the
    /// producer or the capture of one is from a release without trails.
    fn has_same_memory(&self, next: &Self) -> Option<bool> {
        Some(self.find_trail(0)?.stamp == next.find_trail(0)?.stamp)
    }

    fn is_trail_unbroken(&self, next: &Self, oid: u32) -> bool {
        let Some(has_same_memory) = self.has_same_memory(next) else {
            return true;
        };
        match (self.find_trail(oid), next.find_trail(oid)) {
            (Some(was), Some(now)) => now.since == was.since || now.since == was.stamp,
            (None, Some(now)) => now.since == 0,
            // The capture remembers a table that was dropped unseen.
            (_, None) => has_same_memory,
        }
    }

    /// Whether the topic has every command on table `oid` between this inventory and `next`.
    pub fn is_table_captured_until(&self, next: &Self, oid: u32) -> bool {
        self.is_captured_until(next) && self.is_trail_unbroken(next, oid)
    }

    /// Makes this the inventory of a clone, and orders it before any other at that position.
    pub fn date_as_clone(&mut self, timeline: u32, lsn: Lsn) {
        (self.taken, self.is_of_clone) = ((timeline, lsn.0, 0), true);
    }

    /// A clone has lost the capture's memory. If its inventory still lacks the trails, this takes
    /// them from an `earlier` one and returns true.
    pub fn adopt_trails(&mut self, earlier: Self) -> bool {
        let lacks_trails = self.is_of_clone && self.capture != 0 && self.trails.is_empty();
        if lacks_trails {
            (self.capture, self.trails) = (earlier.capture, earlier.trails);
        }
        lacks_trails
    }

    /// Whether a trail has started again between this inventory and `next`.
    pub fn has_restarted_trail(&self, next: &Self) -> bool {
        let has_restarted = |now: &TableTrail| {
            let was = self.find_trail(now.oid);
            was.is_some_and(|was| was.since != now.since)
        };
        self.find_trail(0) != next.find_trail(0) || next.trails.iter().any(has_restarted)
    }

    /// The members whose columns changed unseen. A comparison of the schemas shows such a change
    /// only until a later command carries the new definition without the values.
    pub fn find_unseen_columns<'a>(&self, next: &'a Self) -> Vec<Difference<'a>> {
        if self.has_same_memory(next) != Some(true) {
            return Vec::new();
        }
        let difference = |(was, now): (&Member, &'a Member)| {
            let names = list_changed_columns(was, now);
            (!names.is_empty()).then(|| Difference {
                member: now,
                cause: ALTERED,
                event: format!(
                    "had columns changed by a command that fired no event trigger: {}",
                    names.join(", ")
                ),
                remedy: None,
            })
        };
        let broken = pairs(self, next).filter(|(_, now)| !self.is_trail_unbroken(next, now.oid));
        broken.filter_map(difference).collect()
    }
}

/// The columns that were dropped, renamed or retyped, and those that a rewrite added.
fn list_changed_columns(was: &Member, now: &Member) -> Vec<String> {
    let has_new_file = was.file != now.file;
    if has_new_file && matches!(now.storage, Storage::Emptied | Storage::Refilled) {
        return Vec::new();
    }
    let is_kept = |old: &MemberColumn| {
        let mut columns = now.columns.iter();
        columns.any(|new| (new.number, &new.name, &new.kind) == (old.number, &old.name, &old.kind))
    };
    let is_added = |new: &MemberColumn| was.columns.iter().all(|old| old.name != new.name);
    let changed = was.columns.iter().filter(|old| !is_kept(old));
    let added = (now.columns.iter()).filter(|new| has_new_file && is_added(new));
    let quote = |column: &MemberColumn| format!("\"{}\"", column.name);
    changed.chain(added).map(quote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An inventory with the capture's memory, and the stamp and start of table 7.
    fn inventory(memory: i32, trail: Option<(i32, i32)>) -> Inventory {
        let trail = trail.map(|(stamp, since)| (7, stamp, since));
        let trails = [(0, memory, 0)].into_iter().chain(trail);
        Inventory {
            capture: 1,
            trails: trails.map(TableTrail::from).collect(),
            ..Inventory::default()
        }
    }

    #[test]
    fn a_clone_notices_a_broken_trail_once_it_has_adopted_earlier_trails() {
        let (earlier, later) = (inventory(1, Some((20, 10))), inventory(1, Some((30, 25))));
        let mut clone = inventory(1, None);
        clone.trails.clear();
        assert!(!clone.adopt_trails(earlier.clone()));
        clone.date_as_clone(1, Lsn(40));
        assert!(clone.adopt_trails(earlier));
        assert!(!clone.is_table_captured_until(&later, 7));
        assert!(!clone.adopt_trails(later));
    }

    #[test]
    fn a_table_is_captured_only_if_its_trail_connects_the_inventories() {
        let old = inventory(1, Some((20, 10)));
        for (memory, trail, is_captured) in [
            (1, Some((30, 10)), true),
            (1, Some((30, 25)), false),
            (1, None, true),
            (1, Some((0, 1)), false),
            // After a crash.
            (3, Some((30, 20)), true),
            (3, Some((30, 30)), false),
            (3, None, false),
        ] {
            let found = old.is_table_captured_until(&inventory(memory, trail), 7);
            assert_eq!(found, is_captured, "{memory} {trail:?}");
        }
        let empty = inventory(1, None);
        assert!(empty.is_table_captured_until(&inventory(1, Some((30, 0))), 7));
        assert!(!empty.is_table_captured_until(&inventory(1, Some((30, 30))), 7));
        let mut of_earlier_release = empty;
        of_earlier_release.trails.clear();
        assert!(of_earlier_release.is_table_captured_until(&old, 7));
    }
}

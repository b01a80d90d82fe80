//! Finds the tables whose published rows changed between two inventories without being replicated.

use std::collections::{HashMap, HashSet};

use super::{Entry, Inventory, Member, Publication, Storage, TableName};
use crate::inventory::mark_cause::MarkCause;
use crate::xid;

/// A change on the publisher that may have left a subscriber's table out of sync.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference<'a> {
    /// The table or partition that changed. Its target is the affected table.
    pub member: &'a Member,
    /// The stable name of the kind of change.
    pub cause: &'static str,
    /// What happened to the member, as the predicate of a sentence.
    pub event: String,
    /// The DDL on the subscriber that has the same effect, if there is any.
    pub remedy: Option<Remedy>,
}

/// What the subscriber must do with its own copy of a member to match the publisher.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Remedy {
    /// Drop, detach or rename it, so that it is no longer part of the affected table.
    Remove,
    /// Attach or rename it, so that it becomes part of the affected table.
    Adopt,
}

/// The differences between `old` and the later inventory `new`.
pub fn differences<'a>(old: &'a Inventory, new: &'a Inventory) -> Vec<Difference<'a>> {
    let by_oid = |inventory: &'a Inventory| -> HashMap<u32, &'a Member> {
        inventory
            .members
            .iter()
            .map(|member| (member.oid, member))
            .collect()
    };
    let (before, after) = (by_oid(old), by_oid(new));
    let names: HashSet<&TableName> = new.members.iter().map(|member| &member.table).collect();
    let mut comparison = InventoryComparison {
        old: &old.publications,
        new: &new.publications,
        truncated: list_truncated(old, new),
        found: Vec::new(),
    };
    for was in old.members.iter().filter(|was| !was.routes.is_empty()) {
        let (cause, event) = match after.get(&was.oid) {
            Some(now) if !now.routes.is_empty() => {
                comparison.stayed(was, now);
                continue;
            }
            Some(now) if now.is_excluded => continue,
            Some(_) => (&MarkCause::Removed, "was made unlogged"),
            None if names.contains(&was.table) => {
                (&MarkCause::Replaced, "was replaced by another table")
            }
            None => (
                &MarkCause::Removed,
                "was dropped, detached or removed from the publication",
            ),
        };
        comparison.add(was, cause, event, Some(Remedy::Remove));
    }
    for now in new.members.iter().filter(|now| !now.routes.is_empty()) {
        let was_empty = now.entry == Entry::Empty || now.storage == Storage::Refilled;
        match before.get(&now.oid) {
            None => comparison.entered(old, now),
            Some(was) if was.is_excluded => {
                comparison.add(now, &MarkCause::Added, "is no longer excluded", None);
            }
            Some(was) if was.routes.is_empty() && !was_empty => {
                comparison.add(
                    now,
                    &MarkCause::Added,
                    "may have had rows when it was made logged",
                    None,
                );
            }
            Some(_) => {}
        }
    }
    comparison.found
}

/// The members whose new files may come from a TRUNCATE that did not name their root. A TRUNCATE or
/// rewrite of the root gives all partitions their new files in one transaction.
fn list_truncated(old: &Inventory, new: &Inventory) -> HashSet<u32> {
    let mut not_truncated = HashSet::new();
    let mut truncations = HashMap::new();
    for now in &new.members {
        if now.storage == Storage::Truncated
            && *truncations.entry(now.target()).or_insert(now.file_xid) != now.file_xid
        {
            not_truncated.insert(now.target());
        }
    }
    let mut with_older_file = HashSet::new();
    for now in &new.members {
        let Some(was) = old.find_member(now.oid) else {
            continue;
        };
        let precedes = |other: &u32| xid::precedes(now.file_xid, *other);
        if was.file == now.file {
            not_truncated.insert(now.target());
        } else if now.file_xid != 0 && truncations.get(now.target()).is_some_and(precedes) {
            with_older_file.insert(now.target());
        }
    }
    // An older file says nothing against a sibling that VACUUM FULL has found empty.
    let is_truncated = |now: &&Member| match now.storage {
        Storage::Truncated if with_older_file.contains(now.target()) => true,
        Storage::Truncated | Storage::Refilled | Storage::Emptied => {
            not_truncated.contains(now.target())
        }
        Storage::Rewritten | Storage::Other => false,
    };
    let truncated = new.members.iter().filter(is_truncated);
    truncated.map(|now| now.oid).collect()
}

impl Member {
    /// Whether only a TRUNCATE explains the new file of a partition that may have been truncated
    /// since `was`. VACUUM FULL also leaves an empty partition with a new, empty file, and ALTER
    /// TABLE can leave a new file without a row estimate.
    pub fn shows_truncate_since(&self, was: &Self) -> bool {
        let is_unaltered = || {
            self.access_method == was.access_method
                && self.last_column == was.last_column
                && (self.list_column_xids()).eq(was.list_column_xids())
        };
        self.tablespace == was.tablespace
            && (self.has_truncate_proof)
                .unwrap_or_else(|| self.storage == Storage::Truncated && is_unaltered())
    }

    fn list_column_xids(&self) -> impl Iterator<Item = u32> {
        self.columns.iter().map(|column| column.xid)
    }
}

const REWRITTEN: &str = "was rewritten and may have been unlogged for a time";

struct InventoryComparison<'a> {
    old: &'a [Publication],
    new: &'a [Publication],
    /// The result of [`list_truncated`].
    truncated: HashSet<u32>,
    found: Vec<Difference<'a>>,
}

impl<'a> InventoryComparison<'a> {
    fn add(
        &mut self,
        member: &'a Member,
        cause: &'static MarkCause,
        event: &str,
        remedy: Option<Remedy>,
    ) {
        self.found.push(Difference {
            member,
            cause: cause.name(),
            event: event.to_owned(),
            remedy,
        });
    }

    fn entered(&mut self, old: &Inventory, now: &'a Member) {
        // The stream has no earlier changes from a publication that it did not read then, or that
        // made an exception of the table.
        let was_read = !old.is_excepted(now.oid)
            && (now.routes.iter()).any(|(oid, _)| find(self.old, *oid).is_some());
        let is_new = now.oid > old.last_oid;
        let event = match now.entry {
            Entry::Empty => return,
            Entry::WithRows => "already had rows when it became published",
            _ if now.storage == Storage::Rewritten => REWRITTEN,
            Entry::Created | Entry::FilledLater if was_read => return,
            Entry::ModifiedLater if was_read && is_new => return,
            _ => "may have had rows when it became published",
        };
        self.add(now, &MarkCause::Added, event, None);
    }

    fn stayed(&mut self, was: &'a Member, now: &'a Member) {
        let has_moved = was.target() != now.target();
        // The partition is where it was, and the publications send it under another ancestor.
        let has_switched =
            has_moved && was.tree != 0 && was.tree == now.tree && was.table == now.table;
        let is_continuous = if has_switched {
            let event = format!("was previously published as {}", was.target());
            self.add(now, &MarkCause::Moved, &event, Some(Remedy::Adopt));
            self.is_continuous(&was.listings, &now.listings)
        } else if has_moved {
            self.moved(was, now);
            true
        } else {
            self.is_continuous(&was.routes, &now.routes)
        };
        let plain = |one: &Member| one.plain_definition.unwrap_or(one.definition);
        if was.definition != now.definition && plain(was) != plain(now) {
            let event = "got a different row filter, column list or publish option";
            self.add(now, &MarkCause::Redefined, event, None);
        } else if (now.columns.iter()).any(|one| was.excluded_columns.contains_key(&one.number)) {
            let event = "has a column that is no longer excluded";
            self.add(now, &MarkCause::Added, event, None);
        } else if !is_continuous {
            let event = "may have been unpublished, or published differently, for a time";
            self.add(now, &MarkCause::Interrupted, event, None);
        }
        match now.storage {
            _ if was.file == now.file => {}
            Storage::Rewritten => self.add(now, &MarkCause::Interrupted, REWRITTEN, None),
            _ if now.root.is_some() && self.truncated.contains(&now.oid) => {
                self.add(
                    now,
                    &MarkCause::Truncated,
                    "may have been truncated separately from its root",
                    None,
                );
            }
            Storage::Truncated | Storage::Refilled | Storage::Emptied | Storage::Other => {}
        }
    }

    fn moved(&mut self, was: &'a Member, now: &'a Member) {
        let is_attached = was.root.is_none() && now.root.is_some();
        if !is_attached || was.table != now.table {
            let event = format!("is now published as {}", now.target());
            self.add(was, &MarkCause::Removed, &event, Some(Remedy::Remove));
        }
        if !(is_attached && matches!(now.entry, Entry::Empty | Entry::FilledLater)) {
            let event = format!("was previously published as {}", was.target());
            self.add(now, &MarkCause::Moved, &event, Some(Remedy::Adopt));
        }
    }

    /// Whether the table was published all the time between the two inventories.
    fn is_continuous(&self, was: &[(u32, i64)], now: &[(u32, i64)]) -> bool {
        now.iter().any(
            |route| match (find(self.old, route.0), find(self.new, route.0)) {
                (Some(old), Some(new)) => {
                    let was_changed_back = old.settings == new.settings && old.xid != new.xid;
                    was.contains(route) && !was_changed_back
                }
                // The stream was switched to another publication, as opposed to a recreated one.
                (None, Some(new)) => {
                    self.old.iter().all(|old| old.name != new.name)
                        && was.iter().any(|(oid, _)| find(self.new, *oid).is_none())
                }
                (_, None) => false,
            },
        )
    }
}

fn find(publications: &[Publication], oid: u32) -> Option<&Publication> {
    publications
        .iter()
        .find(|publication| publication.oid == oid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An inventory with two partitions. Each has the file of a transaction, or its first one.
    fn build_inventory(storages: [Storage; 2], xids: [u32; 2]) -> Inventory {
        let build = |at: usize| Member {
            oid: at as u32,
            root: Some(TableName::new("public", "root")),
            file: xids[at],
            file_xid: xids[at],
            storage: storages[at],
            ..Member::default()
        };
        Inventory {
            members: vec![build(0), build(1)],
            ..Inventory::default()
        }
    }

    #[test]
    fn a_truncated_partition_is_found_unless_its_root_can_explain_it() {
        use Storage::{Emptied, Other, Truncated};
        let old = build_inventory([Other; 2], [0, 0]);
        for (case, sibling, xids, expected) in [
            ("the sibling is untouched", Other, [20, 0], vec![0]),
            ("the root was truncated", Truncated, [20, 20], vec![]),
            ("both were truncated", Truncated, [20, 21], vec![0, 1]),
            ("the root was rewritten", Other, [20, 20], vec![]),
            ("after a rewrite", Other, [20, 19], vec![0]),
            ("after a rewrite and a wraparound", Other, [3, !0], vec![0]),
            ("after VACUUM FULL", Emptied, [20, 19], vec![0]),
            ("before VACUUM FULL", Emptied, [20, 21], vec![]),
        ] {
            let found = list_truncated(&old, &build_inventory([Truncated, sibling], xids));
            assert_eq!(found, HashSet::from_iter(expected), "{case}");
        }
    }
}

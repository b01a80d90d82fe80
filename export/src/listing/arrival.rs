//! Orders inventories with the stream.
//!
//! The producer writes an inventory as soon as it has taken it, which can be long before the
//! changes that it shows. It is followed only after them, so that it never describes the future.

use std::collections::VecDeque;

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Inventory, Member};

use crate::state::{ExportState, TableListing};

/// An inventory is complete, so a later one stands in for one that is discarded.
const INVENTORIES_MAX: usize = 8;

/// Fewer wait if together they would have more tables than this, but at least two.
const WAITING_TABLES_MAX: usize = 24_000;

/// The inventories that are ahead of the stream. The next session requests a new one instead.
#[derive(Default)]
pub(crate) struct InventoryQueue {
    waiting: VecDeque<Inventory>,
}

impl InventoryQueue {
    /// Adds the inventories that have been read, and removes those that were taken up to `lsn`.
    pub(crate) fn take_reached(&mut self, read: Vec<Inventory>, lsn: Lsn) -> Vec<Inventory> {
        for inventory in read {
            let room = WAITING_TABLES_MAX / inventory.members.len().max(1);
            self.waiting.truncate(room.clamp(2, INVENTORIES_MAX) - 1);
            self.waiting.push_back(inventory);
        }
        let reached = self.waiting.iter().rposition(|one| one.taken.1 <= lsn.0);
        reached.map_or_else(Vec::new, |last| self.waiting.drain(..=last).collect())
    }
}

/// Whether the state reflects every migration of its tables that `inventory` shows.
pub(crate) fn has_followed(state: &ExportState, inventory: &Inventory) -> bool {
    let Some(followed) = state.inventory() else {
        return false;
    };
    let is_listed = |member: &&Member| {
        let entry = state.tables().get(member.target());
        entry.is_some_and(|one| one.listing == TableListing::Listed)
    };
    let [before, now] =
        [followed, inventory].map(|one| Vec::from_iter(one.members.iter().filter(is_listed)));
    // A producer of an earlier release lists no labels.
    followed.taken >= inventory.taken
        || (followed.labels.is_empty() || followed.labels == inventory.labels)
            && before.len() == now.len()
            && before
                .iter()
                .zip(now)
                .all(|(was, now)| is_unchanged(was, now))
}

/// The producer writes no inventory for a new file of an ordinary table.
fn is_unchanged(was: &Member, now: &Member) -> bool {
    let [before, after] = [was, now].map(|member| {
        let columns = member.columns.iter().map(|one| (one.number, one.xid));
        let file = member.root.is_some().then_some(member.file);
        let place = (member.oid, member.target(), &member.routes);
        (place, member.definition, file, Vec::from_iter(columns))
    });
    // A producer of an earlier release lists neither number.
    before == after && (was.last_column == 0 || was.added_key == now.added_key)
}

//! Takes inventories of the published tables from the publisher's catalog.
//!
//! Nothing is installed on the publisher, and no logical message is trusted. Catalog queries lock
//! no user table. Only a table that has recently become published or got a new file is examined.

mod catalog;
mod exclusions;
mod membership;
mod output;
mod probe;
mod selection;
mod survey;
mod version;
mod watcher;

pub(crate) use catalog::read_held_types;
pub(crate) use output::OutgoingInventory;
pub(crate) use selection::{TableSelection, selections};
pub use survey::{take_inventory, take_inventory_or_stop};
pub(crate) use watcher::InventoryWatcher;

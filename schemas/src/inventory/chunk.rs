//! Splits an inventory or a delta into Kafka header values, and reassembles it.
//!
//! A value is the line `<incarnation> <fingerprint> <index> <count>` and a piece of the JSON text.
//! Chunks may be repeated, or interleaved with those of a superseded producer.

use std::collections::VecDeque;

use super::{Inventory, InventoryDelta};
use crate::avro::fingerprint;
use crate::incarnation::Incarnation;

/// The header of a heartbeat that carries a chunk.
pub const HEADER: &str = "walbraid.inventory";

/// Incomplete inventories kept at one time.
const PARTIAL_MAX: usize = 4;

/// The size limit of an inventory, enough for about a hundred thousand tables.
const BYTES_MAX: usize = 128 << 20;

/// The header values for `inventory`, each with at most `piece_bytes` of its text.
pub fn chunks(inventory: &Inventory, incarnation: Incarnation, piece_bytes: usize) -> Vec<Vec<u8>> {
    let text = serde_json::to_string(inventory).expect("an inventory contains no map");
    split_text(&text, incarnation, piece_bytes)
}

impl InventoryDelta {
    /// The header values for the delta, each with at most `piece_bytes` of its text.
    pub fn to_chunks(&self, incarnation: Incarnation, piece_bytes: usize) -> Vec<Vec<u8>> {
        let text = serde_json::to_string(self).expect("a delta contains no map");
        split_text(&text, incarnation, piece_bytes)
    }
}

fn split_text(text: &str, incarnation: Incarnation, piece_bytes: usize) -> Vec<Vec<u8>> {
    let id = fingerprint::of(text);
    let pieces = text.as_bytes().chunks(piece_bytes.max(1));
    let count = pieces.len();
    let chunk = |(index, piece)| {
        let head = format!("{incarnation} {id} {index} {count}\n");
        [head.as_bytes(), piece].concat()
    };
    pieces.enumerate().map(chunk).collect()
}

/// The content of a complete set of chunks.
#[derive(Clone, Debug, PartialEq)]
pub enum InventoryUpdate {
    /// An inventory of all published tables.
    Whole(Box<Inventory>),
    /// The changes since the previous inventory.
    Delta(Box<InventoryDelta>),
}

/// Collects chunks until an inventory is complete.
#[derive(Debug, Default)]
pub struct Reassembler {
    partial: VecDeque<PartialInventory>,
}

#[derive(Debug)]
struct PartialInventory {
    id: i64,
    next: usize,
    text: Vec<u8>,
}

impl Reassembler {
    /// Like [`Self::push_update`], but ignores deltas.
    pub fn push(&mut self, incarnation: Incarnation, chunk: &[u8]) -> Option<Inventory> {
        match self.push_update(incarnation, chunk)? {
            InventoryUpdate::Whole(inventory) => Some(*inventory),
            InventoryUpdate::Delta(_) => None,
        }
    }

    /// Returns the inventory or delta that `chunk` completes. Ignores damaged chunks and those of
    /// another incarnation, because anyone may write to a topic.
    pub fn push_update(
        &mut self,
        incarnation: Incarnation,
        chunk: &[u8],
    ) -> Option<InventoryUpdate> {
        let mut lines = chunk.splitn(2, |byte| *byte == b'\n');
        let mut head = str::from_utf8(lines.next()?).ok()?.split(' ');
        let piece = lines.next()?;
        if head.next()?.parse::<Incarnation>().ok()? != incarnation {
            return None;
        }
        let id: i64 = head.next()?.parse().ok()?;
        let index: usize = head.next()?.parse().ok()?;
        let count: usize = head.next()?.parse().ok()?;
        if index == 0 && self.partial.iter().all(|partial| partial.id != id) {
            self.partial.push_front(PartialInventory {
                id,
                next: 0,
                text: Vec::new(),
            });
            self.partial.truncate(PARTIAL_MAX);
        }
        let at = self.partial.iter().position(|partial| partial.id == id)?;
        let partial = self.partial.get_mut(at)?;
        if partial.next != index || partial.text.len() + piece.len() > BYTES_MAX {
            return None;
        }
        partial.text.extend_from_slice(piece);
        partial.next += 1;
        if partial.next < count {
            return None;
        }
        let text = String::from_utf8(self.partial.remove(at)?.text).ok()?;
        let whole = serde_json::from_str(&text).map(InventoryUpdate::Whole);
        whole
            .or_else(|_| serde_json::from_str(&text).map(InventoryUpdate::Delta))
            .ok()
            .filter(|_| fingerprint::of(&text) == id)
    }
}

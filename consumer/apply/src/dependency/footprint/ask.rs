//! Identifies the rows whose old values must be read from the subscriber, and hashes the results.
//!
//! A row is identified by the hash of its key ([`crate::keyplan::old::OldValues`]), and queried by
//! its key's text. The subscriber returns text under the same output settings as the topic's text.
//! Both are hashed in the same way, so equal values have equal hashes.

use walbraid_schemas::envelope::Change;
use walbraid_schemas::row::{Reader, Value};

use crate::keyplan::equality::kind;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::parts::{IndexValue, SlotValue};
use crate::keyplan::plan::Plan;
use crate::mapping::{Mapped, Target};

/// Buffers that are reused for every row.
#[derive(Debug, Default)]
pub(crate) struct LookupScratch {
    parts: Vec<SlotValue>,
    text: Vec<u8>,
}

/// The table number of an UPDATE or DELETE, and the tuple that identifies its row.
fn find_row_tuple(change: &Change) -> Option<(u32, &[u8])> {
    match change {
        Change::Update { table, old, new } => {
            let tuple = old.as_ref().map_or(new, |old| &old.row);
            Some((*table, tuple))
        }
        Change::Delete { table, old } => Some((*table, &old.row)),
        Change::Insert { .. } | Change::Truncate { .. } | Change::Message { .. } => None,
    }
}

/// The change's mapping and the tuple that identifies its row, if its old values must be read.
pub(crate) fn find_lookup_row<'a>(
    change: &'a Change,
    targets: &'a [Target],
) -> Option<(&'a std::sync::Arc<Mapped>, &'a [u8])> {
    let (table, tuple) = find_row_tuple(change)?;
    let mapped = targets.get(table as usize)?.as_ref().ok()?;
    mapped.conflict().asks.then_some((mapped, tuple))
}

/// True if the change may affect arbitrary rows, which invalidates all old values read earlier.
pub(crate) fn invalidates_old_values(change: &Change, targets: &[Target]) -> bool {
    let Some((operation, table)) = FiringOperation::of(change) else {
        return matches!(change, Change::Truncate { .. });
    };
    match targets.get(table as usize) {
        Some(Ok(mapped)) => mapped.conflict().find_alone_reason(operation).is_some(),
        _ => true,
    }
}

/// The hash of the key that identifies the row; `None` if it cannot be computed.
pub(crate) fn row_key(mapped: &Mapped, tuple: &[u8], scratch: &mut LookupScratch) -> Option<u64> {
    let plan = mapped.conflict();
    let row = plan.row()?;
    let LookupScratch { parts, text } = scratch;
    parts.clear();
    parts.resize(plan.slots.len(), SlotValue::Unknown);
    let mut remaining = row.slots.len();
    for (place, value) in Reader::new(mapped.table(), tuple).enumerate() {
        if remaining == 0 {
            break;
        }
        let value = value.ok()?;
        for &slot in &row.slots {
            if plan.slots[slot].source == place {
                parts[slot] = SlotValue::of(value, &plan.slots[slot], text);
                remaining -= 1;
            }
        }
    }
    match row.held(parts, &plan.slots) {
        IndexValue::Hash(key) => Some(key),
        IndexValue::Nothing | IndexValue::Unknown => None,
    }
}

/// Each key column's text, in the order of `Mapped::lookup`; `None` if one is NULL or missing.
pub(crate) fn key_texts(
    mapped: &Mapped,
    tuple: &[u8],
    scratch: &mut LookupScratch,
) -> Option<Vec<String>> {
    let mut wanted = mapped.lookup().columns().iter().peekable();
    let mut texts = Vec::with_capacity(wanted.len());
    for (place, value) in Reader::new(mapped.table(), tuple).enumerate() {
        if wanted.peek().is_none() {
            break;
        }
        let value = value.ok()?;
        if wanted.next_if(|column| column.source == place).is_some() {
            kind::render(value, &mut scratch.text)?;
            texts.push(std::str::from_utf8(&scratch.text).ok()?.to_owned());
        }
    }
    wanted.peek().is_none().then_some(texts)
}

impl Plan {
    /// The positions of the subscriber's columns whose old values are read, sorted and distinct.
    pub(crate) fn old_columns(&self) -> Vec<usize> {
        let wanted = self.indexes.iter().filter(|index| index.wanted);
        let slots = wanted.flat_map(|index| &index.slots);
        let mut columns: Vec<usize> = slots.map(|&slot| self.slots[slot].column).collect();
        columns.sort_unstable();
        columns.dedup();
        columns
    }
}

/// Hashes a subscriber row's value in each index whose old values are read. `texts` holds the
/// columns of `old_values::query`, with `None` for NULL. Returns `None` if a hash is unknown.
pub fn old_row(mapped: &Mapped, texts: &[Option<&str>]) -> Option<Box<[Option<u64>]>> {
    let plan = mapped.conflict();
    let columns = plan.old_columns();
    let mut parts = vec![SlotValue::Unknown; plan.slots.len()];
    let mut scratch = Vec::new();
    for (part, slot) in parts.iter_mut().zip(&plan.slots) {
        if let Ok(place) = columns.binary_search(&slot.column) {
            let value = texts.get(place)?.map_or(Value::Null, Value::Text);
            *part = SlotValue::of(value, slot, &mut scratch);
        }
    }
    let wanted = plan.indexes.iter().filter(|index| index.wanted);
    let hashes = wanted.map(|index| match index.held(&parts, &plan.slots) {
        IndexValue::Hash(hash) => Some(Some(hash)),
        IndexValue::Nothing => Some(None),
        IndexValue::Unknown => None,
    });
    hashes.collect()
}

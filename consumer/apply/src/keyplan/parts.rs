//! Extracts the column values that conflict keys need, in one pass over a row.

use walbraid_schemas::row::{Reader, Value};
use walbraid_schemas::table::Table;

use super::plan::KeySlot;

/// The value of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotValue {
    /// The value's hash, or 0 if the slot has no `EqualityKind`.
    Known(u64),
    Null,
    /// An unchanged TOASTed value, which the publisher does not send.
    Same,
    /// A value that was not sent or cannot be hashed. It may equal any value.
    Unknown,
}

impl SlotValue {
    #[inline]
    pub(crate) fn of(value: Value<'_>, slot: &KeySlot, text: &mut Vec<u8>) -> Self {
        match (value, &slot.kind) {
            (Value::Null, _) => Self::Null,
            (Value::Unchanged, _) => Self::Same,
            (Value::NotSent, _) => Self::Unknown,
            (_, None) => Self::Known(0),
            (value, Some(kind)) => match kind.digest(value, text) {
                Some(hash) => Self::Known(hash),
                None => Self::Unknown,
            },
        }
    }
}

/// The value that a row has in an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexValue {
    /// The conflict key of the value.
    Hash(u64),
    /// The row cannot conflict in this index, because the value contains a NULL.
    Nothing,
    /// The value may equal any other.
    Unknown,
}

/// The row does not match its table definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnreadableRow;

/// Fills `parts` with the values of `slots`, which must be in the row's column order.
#[inline]
pub(crate) fn read(
    table: &Table,
    slots: &[KeySlot],
    row: &[u8],
    parts: &mut Vec<SlotValue>,
    text: &mut Vec<u8>,
) -> Result<(), UnreadableRow> {
    parts.clear();
    let mut wanted = slots.iter().peekable();
    for (place, value) in Reader::new(table, row).enumerate() {
        if wanted.peek().is_none() {
            return Ok(());
        }
        let value = value.map_err(|_| UnreadableRow)?;
        while let Some(slot) = wanted.next_if(|slot| slot.source == place) {
            parts.push(SlotValue::of(value, slot, text));
        }
    }
    match parts.len() == slots.len() {
        true => Ok(()),
        false => Err(UnreadableRow),
    }
}

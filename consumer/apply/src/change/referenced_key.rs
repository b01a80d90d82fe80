//! Whether a change takes away what foreign keys of other rows refer to.
//!
//! Where foreign keys act in replica mode, they do to those rows what they did on the publisher,
//! and the log tells of it once more: what is not found then is not missing.

use walbraid_schemas::envelope::{Change, OldKind};
use walbraid_schemas::row::{ReadError, Reader, Value};

use crate::mapping::{Mapped, MappedColumn};

/// True if the change deletes a row, or gives it another key, on which foreign keys act. The old
/// row of REPLICA IDENTITY FULL is there whatever has changed; a key that is referred to has an
/// index.
pub fn uproots(change: &Change, mapped: &Mapped) -> bool {
    let relation = mapped.relation();
    if relation.keys.acts_on.is_empty() {
        return false;
    }
    match change {
        Change::Delete { .. } => true,
        Change::Update {
            old: Some(old),
            new,
            ..
        } if old.kind == OldKind::Full => {
            let is_indexed = |column: &MappedColumn| relation.columns[column.column].indexed;
            differs(mapped, &old.row, new, is_indexed).unwrap_or(true)
        }
        Change::Update { old, .. } => old.is_some(),
        _ => false,
    }
}

/// True if one of `which` columns has another value in the new row.
pub(crate) fn differs(
    mapped: &Mapped,
    old: &[u8],
    new: &[u8],
    which: impl Fn(&MappedColumn) -> bool,
) -> Result<bool, ReadError> {
    let table = mapped.table();
    let rows = Reader::new(table, old).zip(Reader::new(table, new));
    for ((old, new), column) in rows.zip(mapped.columns()) {
        let (old, new) = (old?, new?);
        if which(column) && !matches!(new, Value::Unchanged | Value::NotSent) && old != new {
            return Ok(true);
        }
    }
    Ok(false)
}

//! The parameters of guarded statements, in the order that `sql::statement::guarded` defines.

use bytes::Bytes;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::row::{Reader, Value};

use super::{BuildError, Builder, unreadable};
use crate::change::fold::TransactionSource;
use crate::mapping::Mapped;
use crate::resolution::{ConflictType, Handling};
use crate::sql::statement::Mask;

/// Microseconds between 1970 and PostgreSQL's epoch.
const EPOCH_SHIFT_US: i64 = 946_684_800 * 1_000_000;

fn is_sent(value: &Value<'_>) -> bool {
    !matches!(value, Value::Unchanged | Value::NotSent)
}

/// The values of a row, each with the buffer that it lies in.
fn values<'a>(
    mapped: &'a Mapped,
    row: Option<&'a Bytes>,
) -> Result<Vec<(Value<'a>, &'a Bytes)>, BuildError> {
    let Some(row) = row else {
        return Ok(Vec::new());
    };
    let values = Reader::new(mapped.table(), row).map(|value| value.map(|value| (value, row)));
    values
        .collect::<Result<_, _>>()
        .map_err(|error| unreadable(mapped, error))
}

impl Builder {
    /// Writes the new row's values and the lookup's. Returns the columns that have no value.
    pub(crate) fn bind_rows(
        &mut self,
        mapped: &Mapped,
        handling: &Handling,
        old: Option<&Bytes>,
        new: Option<&Bytes>,
    ) -> Result<Mask, BuildError> {
        self.parameters.clear();
        let (old, new) = (values(mapped, old)?, values(mapped, new)?);
        // An UPDATE that may replace or recreate the row takes unchanged values from the old row.
        let needs_all = || {
            handling.rules.sets(ConflictType::is_missing_row)
                || handling.rules.sets(ConflictType::is_other_origin)
        };
        let mut absent = Mask::default();
        for (place, (column, sent)) in mapped.columns().iter().zip(&new).enumerate() {
            let value = match is_sent(&sent.0) {
                true => Some(sent),
                false => old
                    .get(place)
                    .filter(|(value, _)| is_sent(value) && needs_all()),
            };
            match value {
                Some((value, row)) => self.push(mapped, column, *value, row)?,
                None => absent.insert(place),
            }
        }
        let key = if old.is_empty() { &new } else { &old };
        for (column, (value, row)) in mapped.columns().iter().zip(key) {
            if column.compared {
                self.push(mapped, column, *value, row)?;
            }
        }
        Ok(absent)
    }

    /// Appends the transaction's xid, commit LSN and commit time.
    pub(crate) fn bind_source(&mut self, xid: u32, commit_lsn: Lsn, commit_time_us: i64) {
        let time = commit_time_us.saturating_sub(EPOCH_SHIFT_US);
        for bytes in [
            u64::from(xid).to_be_bytes(),
            commit_lsn.0.to_be_bytes(),
            time.to_be_bytes(),
        ] {
            self.parameters.push(Value::Bytes(&bytes), true);
        }
    }

    /// Appends the number and the source of a net change, in text format.
    pub(crate) fn bind_net_source(
        &mut self,
        number: usize,
        (xid, commit_lsn, time_us): TransactionSource,
    ) {
        let commit_lsn = commit_lsn.to_string();
        for value in [
            Value::Int(number as i64),
            Value::Int(xid.into()),
            Value::Text(&commit_lsn),
            Value::Int(time_us),
        ] {
            self.parameters.push(value, false);
        }
    }

    /// Appends a parameter in text format.
    pub(crate) fn bind_text(&mut self, text: &str) {
        self.parameters.push(Value::Text(text), false);
    }
}

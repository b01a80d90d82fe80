//! Adapts copied rows to a subscriber's table that differs from the publisher's.
//!
//! Rows are in COPY text format, where a raw tab or newline is always a separator.

use std::collections::BTreeSet;
use std::sync::Arc;

use walbraid_schemas::row::{ReadError, Value};
use walbraid_schemas::text::escape::unescape_copy_field;

use crate::change::batch::copy_row;
use crate::change::binding::BuildError;
use crate::mapping::Mapped;
use crate::sql::parameters::Parameters;
use crate::text::chars;

/// Drops columns that the subscriber generates, converts `"char"` values for PostgreSQL 14, and
/// finds values that a narrower column changes.
#[derive(Debug)]
pub struct CopyFilter {
    mapped: Arc<Mapped>,
    converts_chars: bool,
}

impl CopyFilter {
    /// `None` if a subscriber of this major version can load the rows unexamined.
    pub fn new(mapped: &Arc<Mapped>, server_major: u32) -> Option<Self> {
        let mut columns = mapped.relation().columns.iter();
        let converts_chars = server_major < 15
            && columns.any(|column| matches!(column.type_oid, chars::CHAR | chars::CHARS));
        let is_needed = converts_chars || mapped.generates() || !mapped.narrowings().is_empty();
        is_needed.then(|| Self {
            mapped: Arc::clone(mapped),
            converts_chars,
        })
    }

    /// The table's mapping.
    pub fn mapped(&self) -> &Mapped {
        &self.mapped
    }

    /// Returns the rows to load, and adds the places of narrowed columns to `narrowed`.
    pub fn apply(
        &self,
        rows: &[u8],
        narrowed: &mut BTreeSet<usize>,
    ) -> Result<Vec<u8>, BuildError> {
        let mut out = Vec::with_capacity(rows.len());
        self.each_row(rows, narrowed, false, |row| {
            copy_row(row.values(), &mut out);
        })?;
        Ok(out)
    }

    /// Like [`Self::apply`], but returns the text of each value, including the generated ones.
    pub fn values(
        &self,
        rows: &[u8],
        narrowed: &mut BTreeSet<usize>,
    ) -> Result<Vec<Vec<Option<Vec<u8>>>>, BuildError> {
        let mut out = Vec::new();
        self.each_row(rows, narrowed, true, |row| {
            out.push(row.values().map(|text| text.map(<[u8]>::to_vec)).collect());
        })?;
        Ok(out)
    }

    fn each_row(
        &self,
        rows: &[u8],
        narrowed: &mut BTreeSet<usize>,
        keeps_generated: bool,
        mut receive: impl FnMut(&Parameters),
    ) -> Result<(), BuildError> {
        let (relation, narrowings) = (self.mapped.relation(), self.mapped.narrowings());
        let (mut values, mut scratch) = (Parameters::default(), Vec::new());
        for line in rows.split_inclusive(|byte| *byte == b'\n') {
            let fields = line
                .strip_suffix(b"\n")
                .unwrap_or(line)
                .split(|byte| *byte == b'\t');
            values.clear();
            for (place, (field, column)) in fields.zip(self.mapped.columns()).enumerate() {
                if !column.writable && !keeps_generated {
                    continue;
                }
                if field == b"\\N" {
                    values.push(Value::Null, false);
                    continue;
                }
                let local = &relation.columns[column.column];
                let invalid = || BuildError::Row {
                    relation: relation.sql(),
                    error: ReadError::Column {
                        column: local.name.clone(),
                        carrier: column.carrier,
                    },
                };
                let text = unescape_copy_field(field, &mut scratch)
                    .and_then(|text| str::from_utf8(text).ok())
                    .ok_or_else(invalid)?;
                if let Ok(at) = narrowings.binary_search_by_key(&place, |(place, _)| *place)
                    && narrowings[at].1.changes(Value::Text(text))
                {
                    narrowed.insert(place);
                }
                let converted = match self.converts_chars {
                    true => chars::for_14(local.type_oid, text).map_err(|_| invalid())?,
                    false => None,
                };
                values.push(Value::Text(converted.as_deref().unwrap_or(text)), false);
            }
            receive(&values);
        }
        Ok(())
    }
}

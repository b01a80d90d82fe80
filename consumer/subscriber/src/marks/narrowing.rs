//! Checks incoming rows for values that the subscriber's columns would round or truncate.
//!
//! Rows are checked before they are applied, so a crash cannot separate a changed value from the
//! mark on its table.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio_postgres::types::Type;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::{Change, Fragment, Part, decode_change};
use walbraid_schemas::sql::quote;

/// A larger row is judged by its column types, to avoid a second copy of it in memory.
const ROW_BYTES_MAX: usize = 8 << 20;

/// A column that does not preserve a published value.
pub struct NarrowedColumn<'a> {
    pub mapped: &'a Mapped,
    /// Its place among the published columns.
    place: usize,
    /// False if the row was too large to check.
    certain: bool,
}

impl<'a> NarrowedColumn<'a> {
    pub fn new(mapped: &'a Mapped, place: usize) -> Self {
        Self {
            mapped,
            place,
            certain: true,
        }
    }

    pub fn column(&self) -> &str {
        &self.mapped.table().columns[self.place].name
    }

    /// Why the table is out of sync. Contains no value.
    pub fn reason(&self) -> String {
        let column = &self.mapped.relation().columns[self.mapped.columns()[self.place].column];
        format!(
            "column {} is narrower on the subscriber ({}), and values {} rounded or truncated; if \
             that is intended, list it in consumer.allow_narrowing",
            quote::identifier(&column.name),
            column.type_sql,
            if self.certain {
                "were"
            } else {
                "may have been"
            },
        )
    }
}

/// Checks the parts of a lane. Checking a part twice in a row is harmless.
#[derive(Default)]
pub struct NarrowingDetector {
    /// Fragments of incomplete rows, by commit LSN and part number. Only the last fragment names
    /// the table, so they are kept for all tables.
    fragments: BTreeMap<(Lsn, u32), Bytes>,
    fragments_bytes: usize,
    /// The part that last completed a row.
    completed: Option<(Lsn, u32)>,
}

impl NarrowingDetector {
    /// The columns that change a value of `part`, each once.
    pub fn check<'a>(&mut self, part: &Part, targets: &'a [Target]) -> Vec<NarrowedColumn<'a>> {
        let can_narrow = targets
            .iter()
            .flatten()
            .any(|mapped| !mapped.narrowings().is_empty());
        let Some(fragment) = &part.fragment else {
            return if can_narrow {
                by_value(&part.changes, targets)
            } else {
                Vec::new()
            };
        };
        match self.collect((part.commit_lsn, part.number), fragment) {
            Some(pieces) if can_narrow => match decode_change(&pieces.concat().into()) {
                Ok(change) => by_value(&[change], targets),
                Err(_) => by_type(targets),
            },
            _ => Vec::new(),
        }
    }

    /// Returns the kept fragments of a row at its last one.
    fn collect(&mut self, key: (Lsn, u32), fragment: &Fragment) -> Option<Vec<Bytes>> {
        if self.completed == Some(key) {
            return None;
        }
        self.completed = fragment.last.then_some(key);
        if self.fragments_bytes + fragment.bytes.len() <= ROW_BYTES_MAX {
            self.fragments_bytes += fragment.bytes.len();
            let replaced = self.fragments.insert(key, fragment.bytes.clone());
            self.fragments_bytes -= replaced.map_or(0, |bytes| bytes.len());
        }
        if !fragment.last {
            return None;
        }
        let (row, others): (BTreeMap<_, _>, _) = std::mem::take(&mut self.fragments)
            .into_iter()
            .partition(|((lsn, _), _)| *lsn == key.0);
        self.fragments = others;
        self.fragments_bytes = self.fragments.values().map(Bytes::len).sum();
        Some(row.into_values().collect())
    }
}

fn by_value<'a>(changes: &[Change], targets: &'a [Target]) -> Vec<NarrowedColumn<'a>> {
    let mut found = BTreeMap::new();
    for change in changes {
        if let Change::Insert { table, new } | Change::Update { table, new, .. } = change
            && let Some(Ok(mapped)) = targets.get(*table as usize)
        {
            for place in mapped.narrowed(new) {
                found.insert(
                    (table, place),
                    NarrowedColumn {
                        mapped,
                        place,
                        certain: true,
                    },
                );
            }
        }
    }
    found.into_values().collect()
}

/// Leaves out user-defined types, which look narrower even if both servers define them alike.
fn by_type(targets: &[Target]) -> Vec<NarrowedColumn<'_>> {
    let mut found = Vec::new();
    for mapped in targets.iter().flatten() {
        for &(place, _) in mapped.narrowings() {
            let column = &mapped.relation().columns[mapped.columns()[place].column];
            if Type::from_oid(column.type_oid).is_some() {
                found.push(NarrowedColumn {
                    mapped,
                    place,
                    certain: false,
                });
            }
        }
    }
    found
}

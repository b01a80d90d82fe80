//! Folds the INSERTs and DELETEs of a table without a key, whose rows are a multiset.
//!
//! A DELETE removes a row with identical text if there is one, and such rows are interchangeable.
//! So it cancels an earlier INSERT of the same row. Every other DELETE must find an identical row
//! that is older than the fold, and can therefore precede all INSERTs.

use std::collections::HashMap;

use bytes::Bytes;
use walbraid_schemas::row::{Reader, Value};

use super::{NetEffect, NetRow};
use crate::change::batch::ROW_BYTES_MAX;
use crate::change::failure::Place;
use crate::mapping::Mapped;

/// The places of the remaining changes, by row.
#[derive(Debug, Default)]
pub(super) struct KeylessRows {
    inserted: HashMap<Bytes, Vec<Place>>,
    deleted: HashMap<Bytes, Vec<Place>>,
    count: usize,
}

impl KeylessRows {
    /// Returns `None`, and changes nothing, if the change cannot be folded.
    pub(super) fn add(
        &mut self,
        mapped: &Mapped,
        effect: NetEffect,
        row: &Bytes,
        place: Place,
    ) -> Option<()> {
        if effect == NetEffect::Update || row.len() > ROW_BYTES_MAX {
            return None;
        }
        let is_delete = effect == NetEffect::Delete;
        for (value, column) in Reader::new(mapped.table(), row).zip(mapped.columns()) {
            match value.ok()? {
                Value::Unchanged | Value::NotSent => return None,
                Value::Null if is_delete && column.nulls_apart => return None,
                _ => {}
            }
        }
        if is_delete
            && let Some(places) = self.inserted.get_mut(row)
            && !places.is_empty()
        {
            // One statement must remain, to report the fold's counts.
            if self.count == 1 {
                return None;
            }
            places.pop();
            self.count -= 1;
            return Some(());
        }
        let rows = if is_delete {
            &mut self.deleted
        } else {
            &mut self.inserted
        };
        rows.entry(row.clone()).or_default().push(place);
        self.count += 1;
        Some(())
    }

    pub(super) fn append_to(self, net: &mut Vec<NetRow>) {
        for (effect, rows) in [
            (NetEffect::Delete, self.deleted),
            (NetEffect::Insert, self.inserted),
        ] {
            for (row, places) in rows {
                net.extend(
                    places
                        .into_iter()
                        .enumerate()
                        .map(|(number, place)| NetRow {
                            effect,
                            row: row.clone(),
                            place,
                            duplicate: if effect == NetEffect::Delete {
                                number
                            } else {
                                0
                            },
                        }),
                );
            }
        }
    }
}

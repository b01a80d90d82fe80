//! Keeps the fragments of a row that is larger than a record, so that its values can be read.
//!
//! Only the last fragment names the table. Records can be offered more than once, and those of a
//! superseded producer or of a stored prepared transaction can come in between.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use walbraid_schemas::envelope::fragments::FragmentList;
use walbraid_schemas::{Lsn, Part};

/// Incomplete rows kept at one time.
const ROWS_MAX: usize = 4;

/// The fragments of incomplete rows, by claim and commit LSN, and then by part number.
#[derive(Default)]
pub(super) struct FragmentStore(VecDeque<((i64, Lsn), BTreeMap<u32, Bytes>)>);

impl FragmentStore {
    /// Keeps the fragment of `part`, if it has one.
    pub(super) fn keep(&mut self, claim: i64, part: &Part) {
        let Some(fragment) = &part.fragment else {
            return;
        };
        let key = (claim, part.commit_lsn);
        let place = self.0.iter().position(|(known, _)| *known == key);
        let row = place.and_then(|place| self.0.remove(place));
        let mut row = row.unwrap_or((key, BTreeMap::new()));
        row.1.insert(part.number, fragment.bytes.clone());
        self.0.push_front(row);
        self.0.truncate(ROWS_MAX);
    }

    /// The fragments of the change that `part` completes.
    pub(super) fn collect(&self, claim: i64, part: &Part) -> Option<FragmentList> {
        part.fragment.as_ref().filter(|fragment| fragment.last)?;
        let key = (claim, part.commit_lsn);
        let (_, pieces) = self.0.iter().find(|(known, _)| *known == key)?;
        let numbers = (0..=part.number).rev();
        let pieces = Vec::from_iter(numbers.map_while(|number| pieces.get(&number)));
        let mut list = FragmentList::default();
        for piece in pieces.into_iter().rev() {
            list.push(piece.clone());
        }
        Some(list)
    }

    /// Drops the row that `part` ends.
    pub(super) fn release(&mut self, claim: i64, part: &Part) {
        if part.fragment.as_ref().is_none_or(|fragment| fragment.last) {
            self.0.retain(|(key, _)| *key != (claim, part.commit_lsn));
        }
    }
}

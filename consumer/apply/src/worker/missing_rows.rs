//! Describes rows that statements without conflict detection missed, for `walbraid.conflicts`.
//!
//! A row count arrives after its change was written, so the unit's changes are kept until then.

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::envelope::Change;
use walbraid_schemas::lsn::Lsn;

use crate::change::failure::Place;
use crate::change::json;
use crate::mapping::Mapped;
use crate::resolution::ConflictType;
use crate::transaction::unit::{Piece, Unit};

/// Only this many bytes of an open unit's newest pieces are kept: about what socket buffers hold.
const EXTENSIONS_BYTES_MAX: usize = 4 << 20;

/// The size limit for one unit's descriptions of missing rows. Further rows are only counted.
const DESCRIBED_BYTES_MAX: usize = 4 << 20;

/// A row that an UPDATE or DELETE without conflict detection did not find.
#[derive(Clone, Debug)]
pub struct MissingRow {
    /// `update_missing` or `delete_missing`.
    pub conflict: ConflictType,
    /// The commit LSN of its transaction.
    pub commit_lsn: Lsn,
    /// A JSON object with columns of `walbraid.conflicts`, and `commit_time_us`.
    pub record: String,
}

#[derive(Debug)]
pub(super) struct SentChanges {
    unit: Arc<Unit>,
    /// The newest pieces of an open unit, each with its first change's index in the transaction.
    extensions: VecDeque<(usize, Arc<Piece>)>,
    extensions_bytes: usize,
    extended_changes: usize,
    described_bytes: usize,
}

impl SentChanges {
    pub(super) fn new(unit: Arc<Unit>) -> Self {
        Self {
            unit,
            extensions: VecDeque::new(),
            extensions_bytes: 0,
            extended_changes: 0,
            described_bytes: 0,
        }
    }

    pub(super) fn extend(&mut self, piece: &Arc<Piece>) {
        let first = self.unit.change_count() + self.extended_changes;
        self.extensions.push_back((first, Arc::clone(piece)));
        self.extended_changes += piece.changes().len();
        self.extensions_bytes += piece.size_bytes();
        while self.extensions_bytes > EXTENSIONS_BYTES_MAX
            && let Some((_, oldest)) = self.extensions.pop_front()
        {
            self.extensions_bytes -= oldest.size_bytes();
        }
    }

    fn get(&self, place: Place) -> Option<&Change> {
        let mut rest = place.change;
        for piece in &self.unit.transactions.get(place.transaction)?.pieces {
            match piece.changes().get(rest) {
                Some(change) => return Some(change),
                None => rest -= piece.changes().len(),
            }
        }
        let mut extensions = self.extensions.iter();
        extensions.find_map(|(first, piece)| piece.changes().get(place.change.checked_sub(*first)?))
    }

    pub(super) fn describe(
        &mut self,
        is_delete: bool,
        mapped: &Mapped,
        place: Place,
    ) -> Option<MissingRow> {
        let handling = mapped
            .handling()
            .filter(|_| self.described_bytes < DESCRIBED_BYTES_MAX)?;
        let transaction = self.unit.transactions.get(place.transaction)?;
        let (conflict, operation) = match is_delete {
            true => (ConflictType::DeleteMissing, "delete"),
            false => (ConflictType::UpdateMissing, "update"),
        };
        let (key, row) = self
            .get(place)
            .map(|change| json::key_and_row(change, mapped))
            .unzip();
        let record = serde_json::json!({
            "stream": handling.stream,
            "conflict_type": conflict.name(),
            "table_schema": mapped.relation().schema,
            "table_name": mapped.relation().name,
            "operation": operation,
            "key": key,
            "remote_row": row,
            "remote_xid": transaction.xid,
            "remote_commit_lsn": transaction.commit_lsn.to_string(),
            "commit_time_us": transaction.commit_time_us,
            "resolution": handling.on_missing.name(),
        })
        .to_string();
        self.described_bytes += record.len();
        Some(MissingRow {
            conflict,
            commit_lsn: transaction.commit_lsn,
            record,
        })
    }
}

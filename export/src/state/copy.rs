//! The durable progress of exporting a table's existing rows.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walbraid_schemas::Lsn;

use super::SweepOutcome;

/// After so many expired copies, a table is not requested again.
const EXPIRED_COPIES_MAX: u32 = 2;

/// The export of a table's existing rows.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct CopyState {
    /// The id of the request in the control topic.
    pub(crate) request: String,
    /// Whether the rows replace the changes before the snapshot, instead of following them.
    pub(crate) is_first: bool,
    /// The id of the copy that `chunks` and `rows` belong to.
    pub(crate) copy: String,
    /// The snapshot of the producer's copy, as last seen in the control topic. It is not stored.
    #[serde(skip)]
    pub(crate) snapshot_lsn: Option<Lsn>,
    /// One bit for each chunk that has been exported.
    pub(crate) chunks: Vec<u64>,
    /// The exported rows of each chunk that has been committed in part.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) split_chunks: BTreeMap<u64, usize>,
    pub(crate) rows: u64,
    /// The earlier copies that have expired. It is not stored, so that a restart tries again.
    #[serde(skip)]
    pub(crate) expired_copies: u32,
    /// Set by release 0.5.0 and earlier, if they replay the table's changes ahead of this copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_postponed: bool,
    /// Whether the topic's stale keys are deleted before the rows are written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_repair: bool,
    /// Set once the keys that `copy` lacks have been deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sweep: Option<SweepOutcome>,
}

impl CopyState {
    /// A copy with a new request id.
    pub(crate) fn request(is_first: bool) -> Self {
        Self {
            request: uuid::Uuid::new_v4().to_string(),
            is_first,
            ..Self::default()
        }
    }

    /// A new request with the same purpose.
    pub(crate) fn renew(&self, is_first: bool) -> Self {
        Self {
            is_repair: self.is_repair,
            ..Self::request(is_first)
        }
    }

    pub(crate) fn awaits_sweep(&self) -> bool {
        self.is_repair && self.sweep.is_none()
    }

    pub(crate) fn keeps_expiring(&self) -> bool {
        self.expired_copies >= EXPIRED_COPIES_MAX
    }

    pub(crate) fn has_chunk(&self, number: u64) -> bool {
        let word = self.chunks.get((number / 64) as usize);
        word.is_some_and(|word| word & 1 << (number % 64) != 0)
    }

    pub(crate) fn add_chunk(&mut self, number: u64) {
        let word = (number / 64) as usize;
        self.chunks.resize(self.chunks.len().max(word + 1), 0);
        self.chunks[word] |= 1 << (number % 64);
        self.split_chunks.remove(&number);
    }

    pub(crate) fn count_chunks(&self) -> u64 {
        let counts = self.chunks.iter().map(|word| word.count_ones());
        counts.map(u64::from).sum()
    }
}

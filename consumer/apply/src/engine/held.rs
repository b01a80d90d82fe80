//! What was read behind a COMMIT PREPARED whose transaction has not come from the store yet.
//!
//! Owns the order of it and its size, which is asked for with each event.

use std::collections::VecDeque;

use walbraid_schemas::notice::Stop;

use crate::transaction::buffer;
use crate::transaction::record::Record;

/// Why no further record can be read.
#[derive(Debug)]
pub(super) enum LogEnd {
    /// The next record cannot be used.
    Stop(Stop),
    /// The lanes must be merged again.
    Remerge,
}

/// What was read and is to be taken in later.
#[derive(Debug)]
pub(super) enum HeldInput {
    Record(Box<Record>),
    End(LogEnd),
}

impl HeldInput {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Record(record) => buffer::size_as_piece(record),
            Self::End(_) => 0,
        }
    }
}

/// All of it, in the log's order.
#[derive(Debug, Default)]
pub(super) struct HeldBack {
    queue: VecDeque<HeldInput>,
    size_bytes: usize,
}

impl HeldBack {
    pub(super) fn push(&mut self, held: HeldInput) {
        self.size_bytes += held.size_bytes();
        self.queue.push_back(held);
    }

    pub(super) fn pop(&mut self) -> Option<HeldInput> {
        let held = self.queue.pop_front()?;
        self.size_bytes -= held.size_bytes();
        Some(held)
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Bytes of the records.
    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

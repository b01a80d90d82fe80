//! The durable positions of the export.

use serde::{Deserialize, Serialize};
use walbraid_schemas::Lsn;

/// The version of the state's records.
const FORMAT: u32 = 1;
/// The version during a replay. Version 0.2.0 would lose the held changes, and refuses it.
const REPLAY_FORMAT: u32 = 2;
/// The version of a sealed state. Version 0.4.0 would go on exporting, and refuses it.
const SEALED_FORMAT: u32 = 3;
/// The version of a replay that has split a chunk. Version 0.4.0 would repeat rows, and refuses it.
const SPLIT_CHUNK_FORMAT: u32 = 4;

/// How far the stream has been exported.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct ExportProgress {
    format: u32,
    /// The reader's position, in its own text. It is empty after a hand-over.
    pub(crate) position: String,
    /// The export consists of the transactions that end above this LSN.
    pub(crate) start_lsn: Lsn,
    /// Outbox records and messages start at this LSN instead, because no copy includes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) outbox_lsn: Option<Lsn>,
    /// Every transaction that ends up to this LSN has been exported.
    pub(crate) exported_lsn: Lsn,
    /// The commit time of the last transaction, in microseconds since 1970.
    pub(crate) commit_time_us: i64,
    /// The prepared transactions that await their outcome.
    pub(crate) prepared: Vec<PendingPrepare>,
    /// Whether `prepared` includes those from before `start_lsn`.
    pub(crate) has_earlier_prepared: bool,
    /// Set while a transaction that had to be split is unfinished.
    pub(crate) split: Option<SplitTransaction>,
    /// The progress of the held tables, which the other fields do not cover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replay: Option<Box<Self>>,
    /// When an export with an outbox or messages began, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) started_at_ms: Option<i64>,
    /// The id of the topic to which this record was written. A mirror has another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) state_topic_id: Option<String>,
    /// Whether no event follows the stored ends of the topics. An earlier release drops the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_current_ends: bool,
    /// Whether the stored offsets cover the last events. An earlier release drops the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_current_offsets: bool,
}

impl ExportProgress {
    /// The progress of an export that starts at `position`, which is after `start_lsn`.
    pub(crate) fn start(position: String, start_lsn: Lsn) -> Self {
        Self {
            format: FORMAT,
            position,
            start_lsn,
            exported_lsn: start_lsn,
            ..Self::default()
        }
    }

    /// The progress after a hand-over, when the topic may not have a position yet.
    pub(crate) fn start_unread(start_lsn: Lsn) -> Self {
        Self::start(String::new(), start_lsn)
    }

    pub(crate) fn is_unread(&self) -> bool {
        self.position.is_empty()
    }

    pub(super) fn seal(&mut self) {
        self.format = SEALED_FORMAT;
    }

    pub(super) fn is_readable(&self) -> bool {
        match self.format {
            FORMAT => self.replay.is_none(),
            REPLAY_FORMAT | SPLIT_CHUNK_FORMAT => self.replay.is_some(),
            format => format == SEALED_FORMAT,
        }
    }

    /// The progress that all tables have made.
    pub(crate) fn find_oldest(&self) -> &Self {
        self.replay.as_deref().unwrap_or(self)
    }

    /// Starts a replay at this position, unless one is running.
    pub(crate) fn begin_replay(&mut self) {
        if self.replay.is_none() {
            (self.replay, self.format) = (Some(Box::new(self.clone())), REPLAY_FORMAT);
        }
    }

    pub(crate) fn note_split_chunk(&mut self) {
        if self.format == REPLAY_FORMAT {
            self.format = SPLIT_CHUNK_FORMAT;
        }
    }

    pub(crate) fn end_replay(&mut self) {
        (self.replay, self.format) = (None, FORMAT);
    }
}

/// A PREPARE in the main topic.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct PendingPrepare {
    pub(crate) xid: u32,
    pub(crate) end_lsn: Lsn,
}

/// The exported part of a transaction.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct SplitTransaction {
    pub(crate) commit_lsn: Lsn,
    pub(crate) changes: u64,
    /// The LSN of the last exported message. Messages are not counted, because a producer may leave
    /// some out when it writes the transaction again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) message_lsn: Option<Lsn>,
}

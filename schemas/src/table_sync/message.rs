//! The messages of the control topic. Repeating a message has no effect.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::binary::ColumnTypes;
use super::chunk::ChunkHeader;
use super::json::{definition, text};
use crate::error::stored_text::is_copy_stopped;
use crate::incarnation::{Incarnation, ParseIncarnationError};
use crate::inventory::TableName;
use crate::lsn::Lsn;
use crate::table::Table;
use crate::table::facts::TableFacts;

/// Identifies a request or a copy. The caller supplies random bytes; the text form is a UUID.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Id(pub [u8; 16]);

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Incarnation(self.0), formatter)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl FromStr for Id {
    type Err = ParseIncarnationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Incarnation::from_str(text).map(|uuid| Self(uuid.0))
    }
}

/// A record of the control topic.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Message {
    /// A subscriber asks for a copy of a table.
    Request {
        /// Chosen by the subscriber. One id may be used for several tables.
        #[serde(with = "text")]
        request: Id,
        /// The subscriber's consumer group.
        subscriber: String,
        /// The name under which the table's changes are published.
        table: TableName,
    },
    /// The subscriber has loaded the copy, or no longer wants it.
    Release {
        /// The request.
        #[serde(with = "text")]
        request: Id,
        /// Its table.
        table: TableName,
    },
    /// Releases all requests of a subscriber.
    Leave {
        /// Its consumer group.
        subscriber: String,
    },
    /// An export asks the producer to write a new inventory to the main topic.
    List {
        /// Its consumer group.
        subscriber: String,
    },
    /// The producer begins a copy, which replaces an unfinished one.
    Start {
        /// The request.
        #[serde(with = "text")]
        request: Id,
        /// The copy. Its definition names the table.
        copy: TableCopy,
    },
    /// Kafka has acknowledged all chunks of a copy.
    Finish {
        /// The copy's id.
        #[serde(with = "text")]
        copy: Id,
        /// Its content.
        manifest: Manifest,
    },
    /// The producer could not copy the table, and usually retries. An unfinished copy becomes void.
    Fail {
        /// The request.
        #[serde(with = "text")]
        request: Id,
        /// Its table.
        table: TableName,
        /// The cause.
        failure: CopyFailure,
    },
    /// The subscriber accepts binary chunks for a request, if the publisher has the same types.
    AcceptBinary {
        #[serde(with = "text")]
        request: Id,
        table: TableName,
        types: ColumnTypes,
    },
}

impl Message {
    /// The record key of an incarnation's messages.
    pub fn key(incarnation: Incarnation) -> String {
        format!("walbraid/1/{incarnation}")
    }

    /// The record value.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a message has only strings, numbers and lists")
    }

    /// Parses a record value. Returns `None` for an unknown type or invalid content.
    pub fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
}

/// One attempt to copy a table.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct TableCopy {
    /// Its id.
    #[serde(with = "text")]
    pub id: Id,
    /// The copy contains exactly the transactions that end at or below this LSN.
    #[serde(with = "text")]
    pub lsn: Lsn,
    /// The table as streaming describes it. Rows have these columns, in this order.
    #[serde(with = "definition")]
    pub definition: Table,
    /// The expected number of rows, ignoring row filters.
    pub estimated_rows: u64,
    /// The table's size on the publisher, without indexes.
    pub estimated_bytes: u64,
    /// For each partition of the snapshot topic, an offset before which the copy has no chunk.
    pub offsets: Vec<i64>,
    /// The table's facts in the snapshot, if the producer serves an export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<TableFacts>>,
    /// Whether the chunks are in COPY's binary format instead of text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_binary: bool,
}

impl TableCopy {
    /// A copy without estimates.
    pub fn new(id: Id, lsn: Lsn, definition: Table, offsets: Vec<i64>) -> Self {
        Self {
            id,
            lsn,
            definition,
            estimated_rows: 0,
            estimated_bytes: 0,
            offsets,
            facts: None,
            is_binary: false,
        }
    }
}

/// The totals of a complete copy.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Manifest {
    /// The number of chunks.
    pub chunks: u64,
    /// The number of rows.
    pub rows: u64,
    /// The size of all chunks.
    pub bytes: u64,
    /// The XOR of the chunks' checksums.
    #[serde(with = "text")]
    pub checksum: u64,
    /// Where the chunks are, with at most one span per partition.
    pub spans: Vec<Span>,
}

impl Manifest {
    /// Adds a chunk of `bytes` to the totals.
    pub fn add_chunk(&mut self, header: &ChunkHeader, bytes: usize) {
        self.chunks += 1;
        self.rows += header.rows;
        self.bytes += bytes as u64;
        self.checksum ^= header.checksum;
    }

    /// Extends the spans to include a record.
    pub fn add_offset(&mut self, partition: i32, offset: i64) {
        let (first, end) = (offset, offset + 1);
        match self
            .spans
            .iter_mut()
            .find(|span| span.partition == partition)
        {
            Some(span) => (span.first, span.end) = (span.first.min(first), span.end.max(end)),
            None => self.spans.push(Span {
                partition,
                first,
                end,
            }),
        }
    }
}

/// A range of offsets in the snapshot topic. It can include records of other copies.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Span {
    /// The partition.
    pub partition: i32,
    /// The offset of the first record.
    pub first: i64,
    /// The offset after the last record.
    pub end: i64,
}

/// Why a table has not been copied.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct CopyFailure {
    /// The class of the cause.
    pub kind: FailureKind,
    /// The cause, without row values.
    pub message: String,
    /// The remedy.
    pub hint: Option<String>,
    /// Producers up to release 0.3.0 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    is_stopped: Option<bool>,
    /// The snapshot in which the cause was found. Producers up to release 0.5.0 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_lsn: Option<Lsn>,
}

impl CopyFailure {
    /// A failure with its cause and remedy.
    pub fn new(kind: FailureKind, message: impl Into<String>, hint: Option<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            hint,
            is_stopped: None,
            snapshot_lsn: None,
        }
    }

    /// The same failure, which states whether the producer has stopped its attempts.
    #[must_use]
    pub fn with_stopped(mut self, is_stopped: bool) -> Self {
        self.is_stopped = Some(is_stopped);
        self
    }

    /// Whether `earlier` is the same failure, in any snapshot.
    pub fn repeats(&self, earlier: &Self) -> bool {
        let mut same = self.clone();
        same.snapshot_lsn = earlier.snapshot_lsn;
        same == *earlier
    }

    /// Whether the producer makes no further attempt until it is restarted. An older producer
    /// states that only in its hint.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped
            .unwrap_or_else(|| self.hint.as_deref().is_some_and(is_copy_stopped))
    }
}

/// The class of a [`CopyFailure`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The publications have no table of that name.
    NotPublished,
    /// The producer lacks a privilege.
    Denied,
    /// Any other cause, usually a temporary one.
    #[serde(other)]
    Other,
}

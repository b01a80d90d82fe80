//! Tells whether the end of a lane holds changes, or only logical messages.

use std::time::Duration;

use walbraid_schemas::{Body, Envelope, Incarnation, LinkKind, Lsn, Stop};

use crate::error::ProducerFailure;
use crate::log::reader::{Found, LaneReader};
use walbraid_kafka::topic::TopicConfig;

/// The lengths of the tails that are read, until one reaches the position.
const TAIL_RECORDS: [i64; 3] = [8, 256, 8_192];

/// Whether a lane has nothing but logical messages after `applied`. It is false if the newest
/// records do not show that. Kafka has `patience` for each response.
pub async fn has_only_messages_after(
    kafka: &TopicConfig,
    (incarnation, lane): (Incarnation, u32),
    applied: Lsn,
    patience: Duration,
) -> Result<bool, Stop> {
    let tail = summarize_tail(kafka, incarnation, lane, applied, patience).await?;
    Ok(tail.reaches_position && !tail.has_changes)
}

/// Like [`has_only_messages_after`], for a reader that needs the logical messages too.
pub async fn has_nothing_after(
    kafka: &TopicConfig,
    incarnation: Incarnation,
    lane: u32,
    applied: Lsn,
    patience: Duration,
) -> Result<bool, Stop> {
    let tail = summarize_tail(kafka, incarnation, lane, applied, patience).await?;
    Ok(tail.reaches_position && !tail.has_changes && !tail.has_messages)
}

async fn summarize_tail(
    kafka: &TopicConfig,
    incarnation: Incarnation,
    lane: u32,
    applied: Lsn,
    patience: Duration,
) -> Result<TailSummary, Stop> {
    let reader = LaneReader::new(kafka)?;
    let reader = reader.for_lane(lane, None).within(patience);
    let result = read_tails(&reader, incarnation, applied).await;
    reader.close().await;
    Ok(result?)
}

/// A summary of a tail's links after the position.
#[derive(Default)]
struct TailSummary {
    /// The tail contains a record that directly follows the position, or an earlier link.
    reaches_position: bool,
    has_changes: bool,
    has_messages: bool,
}

impl TailSummary {
    fn add(&mut self, envelope: &Envelope, applied: Lsn) {
        let is_start = match &envelope.body {
            Body::Part(part) => {
                let is_message = matches!(part.kind, LinkKind::Transaction | LinkKind::Message)
                    && part.tables.is_empty()
                    && part.fragment.is_none();
                self.has_changes |= !is_message && part.commit_lsn >= applied;
                self.has_messages |= is_message && part.commit_lsn >= applied;
                part.number == 0
            }
            Body::Heartbeat(_) => true,
            Body::Claim(_) | Body::Notice(_) => false,
        };
        self.reaches_position |= is_start && envelope.previous_end_lsn <= applied;
    }
}

async fn read_tails(
    reader: &LaneReader,
    incarnation: Incarnation,
    applied: Lsn,
) -> Result<TailSummary, ProducerFailure> {
    let offsets = reader.offsets().await?;
    let add = move |summary: &mut TailSummary, found: Found| {
        if found.envelope.incarnation == incarnation {
            summary.add(&found.envelope, applied);
        }
    };
    for records in TAIL_RECORDS {
        let tail = offsets.start.max(offsets.end - records)..offsets.end;
        // A reader without a position needs the whole lane.
        let start = TailSummary {
            reaches_position: applied.is_invalid() && tail.start == 0,
            ..TailSummary::default()
        };
        let summary = reader.fold(tail, start, add).await?;
        if summary.has_changes || summary.reaches_position {
            return Ok(summary);
        }
    }
    Ok(TailSummary::default())
}

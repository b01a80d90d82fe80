//! Reads a partition between the last event of one session and the first of the next.
//!
//! The former must still be there, and committed. The gap must not have an earlier copy of the
//! latter, which shows that the state topic has lost a commit. Records of other programs may be
//! in between.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::Probe;
use walbraid_kafka::topic::{RangeReader, ReadError, watermarks};
use walbraid_reader::error::Failure;

use super::TableTopics;
use super::losses::{LOST_EVENTS, mark_damaged_topics};
use crate::record_hash::hash_identity;
use crate::state::{EventGap, ExportState, TopicOffsets};
use crate::topics::REQUEST_TIMEOUT;

const REPEATED_EVENTS: &str = "Kafka has lost a part of the export's state, so events are repeated";

/// Only so much of a gap is read. The rest are aborted records, or those of other programs.
const GAP_OFFSETS_MAX: i64 = 100_000;
const GAP_RECORDS_MAX: usize = 1_000;
/// Gaps are read for about this long at a time.
const TURN_TIME: Duration = Duration::from_millis(25);
/// The export then works this many times as long as the turn took.
const WORK_PER_TURN: u32 = 4;

/// The topics with gaps. One whose inspection fails returns with its next event or comparison.
pub(super) struct GapQueue {
    topics: BTreeSet<String>,
    due_at: Instant,
}

impl GapQueue {
    pub(super) fn new(state: &ExportState) -> Self {
        let mut queue = Self {
            topics: BTreeSet::new(),
            due_at: Instant::now(),
        };
        for (topic, offsets) in state.offsets() {
            queue.add_topic(topic, offsets);
        }
        queue
    }

    pub(super) fn add_topic(&mut self, topic: &str, offsets: &TopicOffsets) {
        if !offsets.gaps.is_empty() {
            self.topics.insert(topic.to_owned());
        }
    }
}

impl TableTopics<'_> {
    /// Inspects the next gaps if that is due, and marks the writers of damaged topics.
    pub(crate) async fn inspect_gaps(&mut self, state: &mut ExportState) {
        let began = Instant::now();
        if began < self.gaps.due_at {
            return;
        }
        while began.elapsed() < TURN_TIME
            && let Some(topic) = self.gaps.topics.pop_first()
        {
            if let Err(failure) = Box::pin(self.inspect_first_gap(state, &topic)).await {
                tracing::debug!("could not read an event topic: {}", failure.into_stop());
            }
        }
        self.gaps.due_at = Instant::now() + WORK_PER_TURN * began.elapsed();
    }

    async fn inspect_first_gap(
        &mut self,
        state: &mut ExportState,
        topic: &str,
    ) -> Result<(), Failure> {
        let Some(&gap) = state.offsets().get(topic).and_then(|one| one.gaps.first()) else {
            return Ok(());
        };
        let mut reader =
            RangeReader::new(self.open_reader()?, topic, REQUEST_TIMEOUT).skipping_unreadable();
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read = tokio::task::spawn_blocking(move || {
            let damage = find_damage(&mut reader, gap, &cancel);
            reader.client().unassign().and(damage)
        });
        let damage = read.await.map_err(|_| Failure::Shutdown)??;
        state.change_offsets(topic, |offsets| {
            offsets.gaps.retain(|one| *one != gap);
            if damage.is_some() && offsets.ends.get(&gap.partition) == Some(&gap.start) {
                offsets.ends.remove(&gap.partition);
            }
            self.gaps.add_topic(topic, offsets);
        });
        if let Some(reason) = damage {
            mark_damaged_topics(state, self.config, &[topic.to_owned()], reason);
        }
        Ok(())
    }
}

/// The reason for a mark, if the gap shows one. This call blocks.
fn find_damage(
    reader: &mut RangeReader<Probe>,
    gap: EventGap,
    cancel: &CancellationToken,
) -> KafkaResult<Option<&'static str>> {
    let (first, stable) = watermarks(
        reader.client(),
        reader.topic(),
        gap.partition,
        REQUEST_TIMEOUT,
    )?;
    if stable < gap.start.offset && gap.next_identity.is_none() {
        return Ok(Some(LOST_EVENTS));
    } else if stable < gap.end {
        // An open transaction hides the gap.
        return Err(KafkaError::MessageConsumption(Code::OffsetNotAvailable));
    }
    let last_event = gap.start.offset - 1;
    let range = first.max(last_event)..gap.end.min(last_event + GAP_OFFSETS_MAX);
    reader.assign([(gap.partition, range)], false)?;
    // Retention can remove the last event. Compaction can too, if another program's record follows.
    let mut is_accounted_for = first > last_event || gap.start.bytes.is_none();
    for _ in 0..GAP_RECORDS_MAX {
        let record = match reader.next_blocking(cancel) {
            // A large aborted transaction takes that long on a slow link, at every attempt.
            Err(ReadError::TimedOut) if is_accounted_for => None,
            read => read?,
        };
        let Some(record) = record else { break };
        if record.offset() == last_event {
            if gap
                .start
                .bytes
                .is_some_and(|bytes| bytes != record.payload_len())
            {
                return Ok(Some(LOST_EVENTS));
            }
        } else if gap.next_identity == Some(hash_identity(&record)) {
            return Ok(Some(REPEATED_EVENTS));
        }
        is_accounted_for = true;
    }
    Ok((!is_accounted_for).then_some(LOST_EVENTS))
}

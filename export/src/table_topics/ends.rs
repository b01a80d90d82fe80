//! Judges event topics by their ends where their ids say nothing.
//!
//! In a mirror, every topic has a new id, including the state topic. An exporter that stops cleanly
//! therefore stores a digest of each topic's last records. A mirrored topic is intact only if the
//! state ends with that stop, and the topic with those records.
//!
//! On brokers without topic ids, a topic has been replaced if one of its end offsets has fallen.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use rdkafka::error::{KafkaError, KafkaResult};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::Probe;
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::RangeReader;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;

use super::digest;
use super::repeats::{has_repeated_change, has_repeated_record};
use super::routed::mark_writers;
use super::{DELETED_TOPIC, TableTopics, name_topic};
use crate::config::ExportConfig;
use crate::listing::mark_lost_keys;
use crate::record_hash::EMPTY_DIGEST;
use crate::state::{ExportState, TableListing, TopicEnd};
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

const UNEQUAL_MIRROR: &str = "a mirrored topic does not end with the events that were exported";
const UNPROVEN_MIRROR: &str = "the exporter did not record the end of a mirrored topic when it \
    stopped, so events may be missing or repeated";
const REPEATING_MIRROR: &str = "a mirrored topic has an event twice";

/// A stop reads one topic for each such part of its timeout, however many tables there are.
const TIMEOUT_MS_PER_TOPIC: u64 = 100;

/// A blocking read of the given offsets of each partition.
type TopicScan<T> = fn(RangeReader<Probe>, Vec<Range<i64>>, &CancellationToken) -> KafkaResult<T>;

/// A topic to which the export writes.
#[derive(Default)]
pub(super) struct EventTopic {
    /// Empty for a topic of outbox records or messages.
    pub(super) tables: Vec<TableName>,
    stored: Option<TopicEnd>,
}

impl TableTopics<'_> {
    /// Stores the digests, and returns the number of topics that it has left out. No transaction
    /// may be undecided, and no event may follow.
    pub(crate) async fn record_ends(&mut self, state: &mut ExportState) -> Result<usize, Failure> {
        let mut topics = list_event_topics(self.config, state);
        let omitted = take_excess_topics(&mut topics, self.config.shutdown_timeout_ms);
        for (name, topic) in &omitted {
            if let Some(mut end) = topic.stored.clone() {
                end.digest = None;
                store_end(state, name, topic, &end);
            }
        }
        let mut ends = self.read_ends(&topics).await?;
        for (name, topic) in &topics {
            let mut end = ends.remove(name).unwrap_or_default();
            if end.digest.is_none() {
                end.digest = Some(self.scan_topic(name, &end, digest::read_digest).await?);
            }
            store_end(state, name, topic, &end);
        }
        if let Some(progress) = &mut state.progress {
            progress.has_current_ends = true;
        }
        Ok(omitted.len())
    }

    /// Adopts mirrored topics, and marks the writers of those that are not intact. It must precede
    /// a session's first commit. Returns whether a topic has been replaced.
    pub(super) async fn compare_ends(&mut self, state: &mut ExportState) -> Result<bool, Failure> {
        let Some(progress) = &mut state.progress else {
            return Ok(false);
        };
        let is_current = std::mem::take(&mut progress.has_current_ends);
        let described = self.admin.describe(&[self.config.state_topic()]).await?;
        let Some(id) = described.into_values().next().map(|one| one.id) else {
            return Ok(false);
        };
        let former_id = progress.state_topic_id.replace(id.clone());
        let is_mirror = former_id.is_some_and(|former| former != id);
        if !std::mem::replace(&mut progress.has_current_offsets, true) || is_mirror {
            state.retain_offsets(|_| false);
        }
        if !is_mirror && id.bytes().any(|digit| digit != b'0') {
            return Ok(false);
        }
        let topics = list_event_topics(self.config, state);
        let mut ends = self.read_ends(&topics).await?;
        let mut has_loss = false;
        for (name, topic) in &topics {
            let mut end = ends.remove(name).unwrap_or_default();
            let stored = topic.stored.as_ref();
            if is_mirror || stored.is_some_and(|stored| has_fallen(stored, &end)) {
                state.forget_offsets(name);
                let has_proof = is_current && stored.is_some_and(|one| one.digest.is_some());
                if has_proof {
                    end.digest = Some(self.scan_topic(name, &end, digest::read_digest).await?);
                }
                if has_proof && stored.is_some_and(|stored| is_intact(stored, &end)) {
                    adopt_topic(state, topic, &end);
                    let scan: TopicScan<bool> = if topic.tables.is_empty() {
                        has_repeated_record
                    } else {
                        has_repeated_change
                    };
                    if self.scan_topic(name, &end, scan).await? {
                        mark_topic(state, self.config, name, topic, REPEATING_MIRROR);
                    }
                } else if is_mirror {
                    let reason = if has_proof {
                        UNEQUAL_MIRROR
                    } else {
                        UNPROVEN_MIRROR
                    };
                    adopt_topic(state, topic, &end);
                    mark_topic(state, self.config, name, topic, reason);
                } else {
                    has_loss = true;
                    forget_keys(state, topic);
                    mark_topic(state, self.config, name, topic, DELETED_TOPIC);
                }
            }
            store_end(state, name, topic, &end);
        }
        Ok(has_loss)
    }

    /// The ends of those topics that exist. An unchanged topic keeps its digest.
    async fn read_ends(
        &mut self,
        topics: &BTreeMap<String, EventTopic>,
    ) -> Result<HashMap<String, TopicEnd>, Failure> {
        let names = Vec::from_iter(topics.keys().cloned());
        let described = self.admin.describe(&names).await?;
        let client = self.open_reader()?;
        let read = tokio::task::spawn_blocking(move || digest::read_offsets(&client, described));
        let read = read.await.map_err(|_| Failure::Shutdown)?;
        let mut ends = read.map_err(|error| describe_failure(&error, None))?;
        for (name, end) in &mut ends {
            if let Some(stored) = topics.get(name).and_then(|one| one.stored.as_ref())
                && stored.id == end.id
                && stored.offsets == end.offsets
            {
                end.digest = stored.digest;
            }
        }
        Ok(ends)
    }

    async fn scan_topic<T: Send + 'static>(
        &mut self,
        name: &str,
        end: &TopicEnd,
        scan: TopicScan<T>,
    ) -> Result<T, Failure> {
        let reader = RangeReader::new(self.open_reader()?, name, 6 * REQUEST_TIMEOUT);
        let offsets = end.offsets.clone();
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read = move || scan(reader.skipping_unreadable(), offsets, &cancel);
        let read = tokio::task::spawn_blocking(read).await;
        let read = read.map_err(|_| Failure::Shutdown)?;
        read.map_err(|error| describe_failure(&error, Some(name)))
    }
}

/// The failure is temporary, so that the next session compares the topics again.
pub(super) fn describe_failure(error: &KafkaError, topic: Option<&str>) -> Failure {
    let mut error = with_privileges(classify_call(error, topic));
    error.is_temporary = true;
    error.into()
}

pub(super) fn list_event_topics(
    config: &ExportConfig,
    state: &ExportState,
) -> BTreeMap<String, EventTopic> {
    let mut topics: BTreeMap<String, EventTopic> = BTreeMap::new();
    for (name, route) in state.routes() {
        let topic = topics.entry(name.clone()).or_default();
        topic.stored.clone_from(&route.topic_end);
    }
    for (table, entry) in state.tables() {
        if entry.topic_id.is_some()
            && entry.listing != TableListing::Gone
            && !config.is_outbox(table)
        {
            let topic = topics.entry(name_topic(config, table)).or_default();
            topic.tables.push(table.clone());
            if topic.stored.is_none() {
                topic.stored.clone_from(&entry.topic_end);
            }
        }
    }
    topics
}

/// Removes the topics for which a stop has no time. Those of tables go first, because a copy can
/// repair them.
fn take_excess_topics(
    topics: &mut BTreeMap<String, EventTopic>,
    timeout_ms: u64,
) -> Vec<(String, EventTopic)> {
    let limit = usize::try_from(timeout_ms / TIMEOUT_MS_PER_TOPIC).unwrap_or(usize::MAX);
    let mut ordered = Vec::from_iter(std::mem::take(topics));
    ordered.sort_by_key(|(_, topic)| !topic.tables.is_empty());
    let excess = ordered.split_off(limit.min(ordered.len()));
    topics.extend(ordered);
    excess
}

fn has_fallen(stored: &TopicEnd, found: &TopicEnd) -> bool {
    let mut partitions = stored.offsets.iter().zip(&found.offsets);
    partitions.any(|(before, now)| now.end < before.end)
}

/// Another number of partitions moves the keys, unless there are none yet.
fn is_intact(stored: &TopicEnd, found: &TopicEnd) -> bool {
    stored.digest.is_some()
        && stored.digest == found.digest
        && (stored.offsets.len() == found.offsets.len() || found.digest == Some(EMPTY_DIGEST))
}

fn store_end(state: &mut ExportState, name: &str, topic: &EventTopic, end: &TopicEnd) {
    if topic.tables.is_empty() {
        state.change_route(name, |route| route.topic_end = Some(end.clone()));
    }
    for table in &topic.tables {
        if state.tables()[table].topic_end.as_ref() != Some(end) {
            state.change_table(table).topic_end = Some(end.clone());
        }
    }
}

/// Gives the tables the id of their mirrored topic, whose keys have the forms of the original's.
fn adopt_topic(state: &mut ExportState, topic: &EventTopic, end: &TopicEnd) {
    if end.offsets.is_empty() {
        return;
    }
    for table in &topic.tables {
        let entry = state.change_table(table);
        let former_id = entry.topic_id.replace(end.id.clone());
        entry.topic_partitions = Some(end.offsets.len());
        if let Some(history) = &mut entry.schemas.key_history
            && history.topic_id == former_id
        {
            history.topic_id = Some(end.id.clone());
        }
    }
}

fn forget_keys(state: &mut ExportState, topic: &EventTopic) {
    for table in &topic.tables {
        if let Some(history) = &mut state.change_table(table).schemas.key_history {
            history.topic_id = None;
        }
    }
}

fn mark_topic(
    state: &mut ExportState,
    config: &ExportConfig,
    name: &str,
    topic: &EventTopic,
    reason: &str,
) {
    if topic.tables.is_empty() {
        mark_writers(state, config, name, reason);
    }
    for table in &topic.tables {
        let entry = &state.tables()[table];
        if entry.mark.is_some() || !entry.awaits_all_rows() {
            mark_lost_keys(state, table, reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_end(ends: &[i64], digest: Option<u64>) -> TopicEnd {
        TopicEnd {
            id: String::new(),
            offsets: ends.iter().map(|end| 0..*end).collect(),
            digest,
        }
    }

    #[test]
    fn a_stop_reads_few_of_many_topics_and_prefers_the_outbox() {
        for (timeout_ms, expected) in [(100, 1), (5_000, 50), (600_000, 3_001)] {
            let mut topics = BTreeMap::from([("outbox".to_owned(), EventTopic::default())]);
            for number in 0..3_000 {
                let topic = topics.entry(number.to_string()).or_default();
                topic.tables.push(TableName::new("public", "t"));
            }
            let excess = take_excess_topics(&mut topics, timeout_ms);
            assert_eq!((topics.len(), excess.len()), (expected, 3_001 - expected));
            assert!(topics.contains_key("outbox"));
        }
    }

    #[test]
    fn a_topic_without_an_id_is_replaced_if_any_end_has_fallen() {
        for (ends, expected) in [
            (&[5, 7][..], false),
            (&[6, 7, 0], false),
            (&[], false),
            (&[0, 0], true),
            (&[90, 6], true),
        ] {
            let found = has_fallen(&build_end(&[5, 7], None), &build_end(ends, None));
            assert_eq!(found, expected, "{ends:?}");
        }
    }

    #[test]
    fn a_mirror_is_intact_only_with_the_stored_digest_and_partitions() {
        let empty = Some(EMPTY_DIGEST);
        for (stored, ends, digest, expected) in [
            (Some(1), &[3, 4][..], Some(1), true),
            (Some(1), &[5, 7], Some(2), false),
            (Some(1), &[3, 4, 0], Some(1), false),
            (Some(1), &[], empty, false),
            (empty, &[], empty, true),
            (None, &[5, 7], None, false),
        ] {
            let found = is_intact(&build_end(&[5, 7], stored), &build_end(ends, digest));
            assert_eq!(found, expected, "{stored:?} {ends:?} {digest:?}");
        }
    }
}

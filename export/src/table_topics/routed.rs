//! Notices that a topic of outbox records or messages has gained partitions, which moves its keys,
//! or may already have the events that a new export writes.
//!
//! Any outbox can write to any routed topic, so all are marked. A mark does not name the topic,
//! because that name holds a routing value.

use tokio_util::sync::CancellationToken;
use walbraid_debezium::MessageEncoder;
use walbraid_kafka::topic::{RECHECK_DELAY, RangeReader};
use walbraid_reader::error::Failure;

use super::ends::describe_failure;
use super::repeats::has_overlapping_record;
use super::{TableTopics, create_reader};
use crate::config::ExportConfig;
use crate::listing::{mark_messages, mark_table};
use crate::state::{ExportState, TableListing};
use crate::topics::REQUEST_TIMEOUT;

const EARLIER_EVENTS: &str = "one of its topics had recent events before this export began, so \
    events may be repeated";
const MORE_PARTITIONS: &str = "one of its topics got more partitions, so the events of one key can \
    be in different partitions";

impl TableTopics<'_> {
    /// Records a routed topic that exists. Call it before a session's first record for the topic.
    pub(crate) async fn follow_routed_topic(
        &self,
        state: &mut ExportState,
        topic: &str,
    ) -> Result<(), Failure> {
        if !state.routes().contains_key(topic)
            && !state.has_other_writer(self.config)
            && let Some(started_at_ms) = state.progress.as_ref().and_then(|one| one.started_at_ms)
        {
            let mut found = Box::pin(self.has_earlier_events(topic, started_at_ms)).await;
            if found.is_err() {
                // A topic that has just been created may not have its leaders yet.
                tokio::time::sleep(RECHECK_DELAY).await;
                found = Box::pin(self.has_earlier_events(topic, started_at_ms)).await;
            }
            if found? {
                mark_writers(state, self.config, topic, EARLIER_EVENTS);
            }
        }
        state.change_route(topic, |_| {});
        self.compare_routed_topics(state, &[topic.to_owned()]).await
    }

    async fn has_earlier_events(&self, topic: &str, started_at_ms: i64) -> Result<bool, Failure> {
        let described = self.admin.describe(&[topic.to_owned()]).await?;
        let Some((name, shape)) = described.into_iter().next() else {
            return Ok(false);
        };
        let main = &self.config.kafka.topic;
        let stream = RangeReader::new(create_reader(self.config)?, main, 6 * REQUEST_TIMEOUT);
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read =
            move || has_overlapping_record(stream, &name, shape.partitions, started_at_ms, &cancel);
        let read = tokio::task::spawn_blocking(read).await;
        let read = read.map_err(|_| Failure::Shutdown)?;
        read.map_err(|error| describe_failure(&error, None))
    }

    pub(super) async fn compare_routed_topics(
        &self,
        state: &mut ExportState,
        names: &[String],
    ) -> Result<(), Failure> {
        for (name, topic) in self.admin.describe(names).await? {
            follow_routed_shape(state, self.config, &name, (topic.id, topic.partitions));
        }
        Ok(())
    }
}

/// A topic with another id has no earlier records. A lower number comes from a broker that lags.
pub(crate) fn follow_routed_shape(
    state: &mut ExportState,
    config: &ExportConfig,
    topic: &str,
    (id, partitions): (String, usize),
) {
    let stored = state.routes().get(topic).and_then(|one| one.shape.as_ref());
    match stored.filter(|(known, _)| *known == id) {
        Some((_, before)) if partitions <= *before => return,
        Some(_) => mark_writers(state, config, topic, MORE_PARTITIONS),
        None if stored.is_some() => state.forget_offsets(topic),
        None => {}
    }
    state.change_route(topic, |route| route.shape = Some((id, partitions)));
}

pub(super) fn mark_writers(
    state: &mut ExportState,
    config: &ExportConfig,
    topic: &str,
    reason: &str,
) {
    let events = &config.events;
    let is_message_topic = topic == MessageEncoder::name_topic(events);
    let outboxes = state.tables().iter().filter(|(table, one)| {
        !is_message_topic && one.listing != TableListing::Gone && config.is_outbox(table)
    });
    for table in Vec::from_iter(outboxes.map(|(table, _)| table.clone())) {
        mark_table(state, &table, reason);
    }
    if is_message_topic || events.outbox.takes_messages && !events.message_prefixes.is_empty() {
        mark_messages(state, reason);
    }
}

//! Notices that a topic of outbox records or messages has gained partitions, which moves its keys.
//!
//! Any outbox can write to any routed topic, so all are marked. A mark does not name the topic,
//! because that name holds a routing value.

use walbraid_debezium::MessageEncoder;
use walbraid_reader::error::Failure;

use super::TableTopics;
use crate::config::ExportConfig;
use crate::listing::{mark_messages, mark_table};
use crate::state::{ExportState, TableListing};

const MORE_PARTITIONS: &str = "one of its topics got more partitions, so the events of one key can \
    be in different partitions";

impl TableTopics<'_> {
    /// Records a routed topic that exists. Call it before a session's first record for the topic.
    pub(crate) async fn follow_routed_topic(
        &self,
        state: &mut ExportState,
        topic: &str,
    ) -> Result<(), Failure> {
        state.change_route(topic, |_| {});
        self.compare_routed_topics(state, &[topic.to_owned()]).await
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

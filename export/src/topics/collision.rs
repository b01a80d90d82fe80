//! Finds existing topics that keep Kafka from creating one of the export's.
//!
//! Kafka refuses a name that differs from an existing one only in `.` and `_`. It lists only the
//! topics that the ACLs show, so a hidden one is known only from the refusal.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use rdkafka::error::KafkaError;
use walbraid_debezium::{TransactionEncoder, topic_name};
use walbraid_kafka::Error;
use walbraid_kafka::error::classify_call;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::{REQUEST_TIMEOUT, TopicAdmin};
use crate::config::{ExportConfig, fold_name};

pub(crate) const COLLISION_DETAIL: &str = "Kafka treats \".\" and \"_\" in topic names as equal.";
const HINT: &str = "Delete the other topic if nothing uses it, or choose another \
    \"export.topic_prefix\". For a table's topic, you can also list the table in \
    \"export.exclude_tables\".";

/// Fails if an existing topic collides with one that the export of these tables would create.
pub async fn check_topic_collisions(
    config: &ExportConfig,
    tables: &[TableName],
) -> Result<(), Stop> {
    let events = &config.events;
    let name = |table: &TableName| topic_name(events, &table.schema, &table.name);
    let mut topics = Vec::from_iter(
        tables
            .iter()
            .filter(|table| !config.is_outbox(table))
            .map(name),
    );
    topics.extend(config.fallback_topic.clone());
    topics.push(config.state_topic());
    if events.has_transaction_metadata {
        topics.push(TransactionEncoder::new(events).topic().to_owned());
    }
    let found = TopicAdmin::new(config)?.find_collision(&topics).await?;
    found.map_or(Ok(()), Err)
}

impl TopicAdmin {
    /// The error for a name that Kafka has refused. The export's names are valid in themselves.
    pub(super) async fn explain_invalid_name(&self, topic: &str, reason: &str) -> Stop {
        let found = self.find_collision(&[topic.to_owned()]).await;
        found.ok().flatten().unwrap_or_else(|| {
            let message = format!("cannot create topic \"{topic}\": it collides with another one");
            Stop::new(StopKind::TopicMismatch, message)
                .detail(format!("{COLLISION_DETAIL} It reported: {reason}"))
                .hint(HINT)
        })
    }

    async fn find_collision(&self, topics: &[String]) -> Result<Option<Stop>, Error> {
        let admin = Arc::clone(&self.0);
        let list = move || {
            let metadata = admin.inner().fetch_metadata(None, REQUEST_TIMEOUT)?;
            let names = metadata.topics().iter().map(|one| one.name().to_owned());
            Ok(HashSet::<String>::from_iter(names))
        };
        let listed = tokio::task::spawn_blocking(list).await;
        let listed = listed.unwrap_or(Err(KafkaError::Canceled));
        let listed = listed.map_err(|error| classify_call(&error, None))?;
        let folded: HashMap<_, _> = listed.iter().map(|one| (fold_name(one), one)).collect();
        let mut missing = topics.iter().filter(|topic| !listed.contains(*topic));
        Ok(missing.find_map(|topic| {
            let other = folded.get(&fold_name(topic))?;
            let message =
                format!("cannot create topic \"{topic}\": it collides with topic \"{other}\"");
            let stop = Stop::new(StopKind::TopicMismatch, message);
            Some(stop.detail(COLLISION_DETAIL).hint(HINT))
        }))
    }
}

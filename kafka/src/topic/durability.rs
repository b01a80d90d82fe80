//! Reads the facts that decide whether a topic can lose acknowledged records.

use std::collections::BTreeMap;
use std::sync::Arc;

use rdkafka::admin::{AdminOptions, OwnedResourceSpecifier, ResourceSpecifier};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::TopicInspector;
use crate::client;
use crate::error::{Error, classify, classify_call};

/// A response has all settings of each topic.
const REQUEST_TOPICS_MAX: usize = 200;

/// A topic's replication. A setting is `None` if the user may not read it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TopicDurability {
    /// The fewest replicas of any partition.
    pub replicas: usize,
    /// `min.insync.replicas`.
    pub min_insync_replicas: Option<usize>,
    /// `unclean.leader.election.enable`.
    pub has_unclean_elections: Option<bool>,
}

impl TopicInspector {
    /// Describes those of the distinct topics that exist and are visible.
    pub async fn read_durability(
        &self,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, TopicDurability>, Error> {
        let admin = Arc::clone(&self.0);
        let request = tokio::task::spawn_blocking(move || client::describe_topics(&*admin, &names));
        let response = request.await.unwrap_or(Err(Code::Unknown));
        let mut found: BTreeMap<String, TopicDurability> = BTreeMap::new();
        for (name, topic) in response.map_err(|code| classify(code, &code.to_string(), None))? {
            if let Ok(topic) = topic {
                found.entry(name).or_default().replicas = topic.replicas;
            }
        }
        let present = Vec::from_iter(found.keys().cloned());
        for batch in present.chunks(REQUEST_TOPICS_MAX) {
            let resources = Vec::from_iter(batch.iter().map(|name| ResourceSpecifier::Topic(name)));
            let options = AdminOptions::new();
            let response = self.0.describe_configs(&resources, &options).await;
            let response = response.map_err(|error| classify_call(&error, None))?;
            for settings in response.into_iter().flatten() {
                if let OwnedResourceSpecifier::Topic(name) = &settings.specifier
                    && let Some(topic) = found.get_mut(name)
                {
                    let read = |key| settings.get(key)?.value.as_deref();
                    topic.min_insync_replicas =
                        read("min.insync.replicas").and_then(|text| text.parse().ok());
                    topic.has_unclean_elections = read("unclean.leader.election.enable")
                        .map(|text| text.eq_ignore_ascii_case("true"));
                }
            }
        }
        Ok(found)
    }
}

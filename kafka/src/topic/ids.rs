//! Reads topic ids. A topic that is deleted and created again has a new one.

use std::collections::HashMap;
use std::sync::Arc;

use rdkafka::error::RDKafkaErrorCode as Code;

use crate::client::{self, Handle, TopicDescription};
use crate::error::{Error, classify};

/// The ids of those topics that exist, by name. Brokers without topic ids give all zeros.
pub async fn find_ids(
    admin: &Arc<impl Handle>,
    names: Vec<String>,
) -> Result<HashMap<String, String>, Error> {
    let topics = describe_all(admin, names).await?.into_iter();
    Ok(topics.map(|(name, topic)| (name, topic.id)).collect())
}

/// Those topics that exist, by name. It sends one request.
pub async fn describe_all(
    admin: &Arc<impl Handle>,
    names: Vec<String>,
) -> Result<HashMap<String, TopicDescription>, Error> {
    let (admin, mut topics) = (Arc::clone(admin), HashMap::new());
    if names.is_empty() {
        return Ok(topics);
    }
    let request = tokio::task::spawn_blocking(move || client::describe_topics(&*admin, &names));
    let response = request.await.unwrap_or(Err(Code::Unknown));
    for (name, found) in response.map_err(|code| classify(code, &code.to_string(), None))? {
        match found {
            Ok(topic) => drop(topics.insert(name, topic)),
            Err(Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::InvalidTopic) => {}
            Err(code) => return Err(classify(code, &code.to_string(), Some(&name))),
        }
    }
    Ok(topics)
}

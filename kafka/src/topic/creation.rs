//! Creates a topic, and keeps the broker's reason for a refusal.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::admin::{NewTopic, TopicReplication};
use rdkafka::error::RDKafkaErrorCode as Code;

use crate::client::{self, Handle};

const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A setting that only saves disk space. Hosted services such as MSK Serverless refuse it.
const OPTIONAL_SETTING: &str = "segment.bytes";

/// Why a topic was not created.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TopicRefusal {
    /// The error code.
    pub code: Code,
    /// The explanation of the broker, or of the client if no broker responded.
    pub reason: String,
}

/// Creates a topic, and returns false if it exists. `replicas` is -1 for the brokers' default.
pub async fn create(
    admin: &Arc<impl Handle>,
    name: &str,
    (partitions, replicas): (i32, i32),
    settings: &[(&'static str, &str)],
) -> Result<bool, TopicRefusal> {
    let (admin, name) = (Arc::clone(admin), name.to_owned());
    let own = |(key, value): &(&'static str, &str)| (*key, (*value).to_owned());
    let settings: Vec<_> = settings.iter().map(own).collect();
    let task = tokio::task::spawn_blocking(move || {
        let mut topic = NewTopic::new(&name, partitions, TopicReplication::Fixed(replicas));
        topic.config = settings
            .iter()
            .map(|(key, value)| (*key, &**value))
            .collect();
        with_fallback(topic, |topic| {
            client::create_topic(&*admin, topic, OPERATION_TIMEOUT)
        })
    });
    match task
        .await
        .unwrap_or_else(|error| Err((Code::Unknown, error.to_string())))
    {
        Ok(()) => Ok(true),
        Err((Code::TopicAlreadyExists, _)) => Ok(false),
        Err((code, reason)) => Err(TopicRefusal { code, reason }),
    }
}

/// Repeats a refused request without the optional setting.
fn with_fallback(
    mut topic: NewTopic<'_>,
    request: impl Fn(&NewTopic<'_>) -> Result<(), (Code, String)>,
) -> Result<(), (Code, String)> {
    match request(&topic) {
        Err((Code::PolicyViolation | Code::InvalidConfig | Code::InvalidRequest, _))
            if topic.config.iter().any(|(key, _)| *key == OPTIONAL_SETTING) =>
        {
            topic.config.retain(|(key, _)| *key != OPTIONAL_SETTING);
            request(&topic)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_optional_setting_is_given_up() {
        let create = |forbidden: &str| {
            let topic = NewTopic::new("t", 1, TopicReplication::Fixed(1))
                .set("cleanup.policy", "delete")
                .set("segment.bytes", "1");
            with_fallback(topic, |topic| {
                match topic.config.iter().any(|(key, _)| *key == forbidden) {
                    true => Err((Code::PolicyViolation, forbidden.to_owned())),
                    false => Ok(()),
                }
            })
        };
        assert_eq!(create("segment.bytes"), Ok(()));
        assert_eq!(create("cleanup.policy").unwrap_err().1, "cleanup.policy");
    }
}

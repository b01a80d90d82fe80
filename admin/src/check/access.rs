//! Checks the Kafka privileges that reading the topic does not exercise.

use walbraid_kafka::Error;
use walbraid_kafka::topic::{may_join, may_write};
use walbraid_schemas::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;

/// Checks that the producer may write to the topic.
pub(super) async fn writing(config: &Config) -> Finding {
    let kafka = config.producer.kafka.clone();
    let privilege = format!("WRITE on topic \"{}\"", kafka.topic);
    let test = move || may_write(&kafka.properties, &kafka.topic);
    check("kafka: writing", &privilege, ("produce", "publisher"), test).await
}

/// Checks that the consumer may join its group.
pub(super) async fn group(config: &Config) -> Finding {
    let (kafka, group) = (config.consumer.kafka.clone(), config.consumer.group_id());
    let privilege = format!("READ on consumer group \"{group}\"");
    let test = move || may_join(&kafka.properties, &group, &kafka.topic);
    check(
        "kafka: consumer group",
        &privilege,
        ("consume", "subscriber"),
        test,
    )
    .await
}

async fn check(
    subject: &str,
    privilege: &str,
    (command, side): (&str, &str),
    test: impl FnOnce() -> Result<bool, Error> + Send + 'static,
) -> Finding {
    let stop = match tokio::task::spawn_blocking(test).await {
        Ok(Ok(true)) => return Finding::good(subject, ""),
        Ok(Ok(false)) => {
            let message = format!("the Kafka user lacks {privilege}");
            Stop::new(StopKind::KafkaAuthorization, message).hint(format!(
                "Add that ACL. If this user never runs \"walbraid {command}\", remove \
                 \"{side}.url\" from its configuration."
            ))
        }
        Ok(Err(error)) => error.into(),
        Err(error) => Stop::new(StopKind::Internal, error.to_string()),
    };
    Finding::error(subject, stop)
}

//! Asks for an empty main topic, where walbraid may not delete the records itself.
//!
//! A new incarnation cannot begin after another one's records, because the oldest chain in a lane
//! counts as its owner.

use serde_json::json;
use walbraid_kafka::topic::TopicConfig;
use walbraid_producer::log::topic;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};

use super::RecoveryAction;
use crate::config::Config;
use crate::servers::table_sync::copy_targets;
use crate::text::append_sentence;
use walbraid_schemas::process::shell::shell_word;

/// The hint for a topic that a new stream needs, and that holds another stream's records.
pub(crate) fn advise_reuse(kafka: &TopicConfig) -> String {
    let request = ask_administrator(&kafka.topic, kafka.partitions);
    format!("If that stream has been removed, {request}.")
}

/// The offset -1 stands for the end of a partition.
pub(crate) fn ask_administrator(topic: &str, partitions: i32) -> String {
    let describe = |partition: i32| json!({"topic": topic, "partition": partition, "offset": -1});
    let ends = Vec::from_iter((0..partitions).map(describe));
    let offsets = json!({"version": 1, "partitions": ends});
    format!(
        "have the Kafka administrator empty the topic with `echo {} > empty.json && \
         kafka-delete-records.sh --offset-json-file empty.json --bootstrap-server HOST:PORT`",
        shell_word(&offsets.to_string())
    )
}

impl RecoveryAction {
    /// Fails if Kafka would not let this recovery empty the topic. Changes nothing.
    pub(crate) async fn require_deletion(&self, config: &Config) -> Result<(), Stop> {
        let (Self::Recreate { cause, .. } | Self::EmptyTopic { cause }) = self else {
            return Ok(());
        };
        let kafka = &config.producer.kafka;
        let Some(found) = topic::find(kafka).await? else {
            return Ok(());
        };
        let topics = copy_targets::side_topics(config);
        if topics.may_empty_main_topic().await? {
            return Ok(());
        }
        let message = format!("the Kafka user may not empty topic \"{}\"", kafka.topic);
        let request = ask_administrator(&kafka.topic, found.partitions);
        let mut stop = Stop::new(StopKind::KafkaAuthorization, message)
            .detail(format!(
                "The stream cannot continue: {cause}. Nothing was changed."
            ))
            .hint(format!("Stop the producer, and {request}."));
        // Only the records may show the cause. With its slot, the stream would then look sound.
        if matches!(self, Self::Recreate { .. }) {
            let slot = quote::literal(&config.producer.publisher.slot);
            let step =
                format!("If the slot exists, drop it: `SELECT pg_drop_replication_slot({slot})`.");
            append_sentence(&mut stop.hint, &step);
        }
        let last =
            "Then repeat this command. With DELETE on the topic, it takes these steps itself.";
        append_sentence(&mut stop.hint, last);
        Err(stop)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_command_empties_every_partition() {
        let request = ask_administrator("a.b", 2);
        let offsets: Value = serde_json::from_str(request.split('\'').nth(1).unwrap()).unwrap();
        let expected = json!([
            {"topic": "a.b", "partition": 0, "offset": -1},
            {"topic": "a.b", "partition": 1, "offset": -1},
        ]);
        assert_eq!(offsets["partitions"], expected);
    }
}

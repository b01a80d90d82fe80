//! The topic, as far as a consumer looks at it: one partition a lane. What else it has is left
//! alone.

use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use walbraid_schemas::notice::{Stop, StopKind};

use crate::error::Failure;

/// Until a broker that did not know the topic is asked again.
pub(crate) const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Whether an error says that there is no such topic, or not the lane's partition of it.
pub(crate) fn is_unknown(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::UnknownPartition)
    )
}

/// How often in a row brokers said that there is no such topic. It is believed when it is said
/// twice: a broker that has just started may not know its topics yet.
#[derive(Debug, Default)]
pub(crate) struct Hearsay(u32);

impl Hearsay {
    /// Takes an answer; true while an error is not to be believed yet.
    pub(crate) fn is_doubted<T>(&mut self, answer: &Result<T, KafkaError>) -> bool {
        self.0 = match answer {
            Err(error) if is_unknown(error) => self.0 + 1,
            _ => 0,
        };
        self.0 == 1
    }
}

/// Fails unless the topic has a partition for each lane.
pub(crate) fn check_partitions(
    topic: &str,
    partitions: usize,
    lanes: usize,
) -> Result<(), Failure> {
    if partitions >= lanes {
        return Ok(());
    }
    let message = if partitions == 0 {
        format!("topic \"{topic}\" does not exist")
    } else {
        format!("topic \"{topic}\" has {partitions} partitions, the stream was set up with {lanes}")
    };
    let stop = if partitions == 0 {
        Stop::new(StopKind::TopicMissing, message).hint("Run walbraid setup.")
    } else {
        Stop::new(StopKind::TopicMismatch, message)
            .detail("Each lane is one partition, and Kafka orders records only within a partition.")
            .hint(
                "Give the stream its own topic. Recreate the stream: run \"walbraid \
                 teardown\", empty the replicated tables on the subscriber, then run \"walbraid \
                 setup --copy\".",
            )
    };
    Err(Failure::Definite(stop))
}

/// Nothing was ever written to the lane of a stream that is set up, though setup's own record was.
pub(crate) fn emptied(topic: &str) -> Stop {
    let message = format!("topic \"{topic}\" is empty");
    Stop::new(StopKind::LogTruncated, message)
        .detail(
            "Setup writes the first record, so the topic has been recreated. Unapplied \
             transactions are lost.",
        )
        .hint(
            "Run \"walbraid teardown\", bring the subscriber's tables up to date, and run \
             \"walbraid setup\" again.",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_gone_when_it_is_said_twice() {
        let unknown = || {
            Err(KafkaError::MetadataFetch(
                RDKafkaErrorCode::UnknownTopicOrPartition,
            ))
        };
        let away = Err(KafkaError::MetadataFetch(RDKafkaErrorCode::AllBrokersDown));
        let mut hearsay = Hearsay::default();
        let answers = [
            Ok(()),
            unknown(),
            away,
            unknown(),
            unknown(),
            unknown(),
            Ok(()),
        ];
        let doubted = answers.map(|answer| hearsay.is_doubted(&answer));
        assert_eq!(doubted, [false, true, false, true, false, false, false]);
    }
}

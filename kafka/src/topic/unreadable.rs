//! A record batch that Kafka holds but that no client can read.
//!
//! rdkafka reports only an error code. The error arrives in order with the partition's records, so
//! the reader knows the offset.

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use walbraid_schemas::{Stop, StopKind, stop_text};

/// The position of a batch that is damaged, or compressed with an unknown codec.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UnreadableBatch {
    /// The partition.
    pub partition: i32,
    /// The first offset that could not be read.
    pub offset: i64,
}

impl UnreadableBatch {
    /// What is wrong with the batch, if the error of a poll reports one.
    pub fn cause(error: &KafkaError) -> Option<&'static str> {
        let KafkaError::MessageConsumption(code) = error else {
            return None;
        };
        match code {
            Code::BadCompression => Some("it cannot be decompressed"),
            Code::BadMessage | Code::InvalidMessage => Some("it is corrupt"),
            Code::NotImplemented => Some("its format or compression is not supported"),
            _ => None,
        }
    }

    /// The stop for a poll of the main topic that reported a batch instead of record `offset`.
    pub fn stop(error: &KafkaError, topic: &str, partition: i32, offset: i64) -> Option<Stop> {
        let message = stop_text::describe_batch(topic, partition, offset, Self::cause(error)?);
        Some(Stop::new(StopKind::Undecodable, message).hint(
            "If another replica has an intact copy, make it the partition's leader and restart. \
             Otherwise run \"walbraid resync --all\", which empties the topic and copies all \
             tables again.",
        ))
    }

    /// The batch that the message of such a stop names.
    pub fn named_in(message: &str) -> Option<Self> {
        let (partition, offset) = stop_text::read_batch(message)?;
        Some(Self { partition, offset })
    }
}

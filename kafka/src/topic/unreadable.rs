//! A record batch that Kafka holds but that no client can read.
//!
//! rdkafka reports only an error code. The error arrives in order with the partition's records, so
//! the reader knows the offset.

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use walbraid_schemas::error::BatchPosition;
use walbraid_schemas::{Stop, StopKind};

/// Describes the batch's defect, if a poll's error reports an unreadable batch.
pub(crate) fn explain_unreadable_batch(error: &KafkaError) -> Option<&'static str> {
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
pub fn report_unreadable_batch(
    error: &KafkaError,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Option<Stop> {
    let cause = explain_unreadable_batch(error)?;
    let message = format!(
        "cannot read the record batch at offset {offset} of partition {partition} of topic \
         \"{topic}\": {cause}"
    );
    let stop =
        Stop::new(StopKind::Undecodable, message).at_batch(BatchPosition { partition, offset });
    Some(stop.hint(
        "If another replica has an intact copy, make it the partition's leader and restart. \
         Otherwise run \"walbraid resync --all\", which empties the topic and copies all \
         tables again.",
    ))
}

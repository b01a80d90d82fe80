//! The topic, as far as a consumer looks at it: one partition a lane. What else it has is left
//! alone.

use walbraid_schemas::RECREATE_STREAM;
use walbraid_schemas::error::{SET_UP_OR_RESYNC, Stop, StopKind};
use walbraid_schemas::lsn::Lsn;

use crate::error::Failure;

/// Fails unless the topic has a partition for each lane.
pub fn check_partitions(topic: &str, partitions: usize, lanes: usize) -> Result<(), Failure> {
    if partitions >= lanes {
        return Ok(());
    }
    let message = if partitions == 0 {
        format!("topic \"{topic}\" does not exist")
    } else {
        format!("topic \"{topic}\" has {partitions} partitions, the stream was set up with {lanes}")
    };
    let stop = if partitions == 0 {
        Stop::new(StopKind::TopicMissing, message).hint(SET_UP_OR_RESYNC)
    } else {
        Stop::new(StopKind::TopicMismatch, message)
            .detail("Each lane is one partition, and Kafka orders records only within a partition.")
            .hint(format!("Add the missing partitions. {RECREATE_STREAM}"))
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
        .hint(SET_UP_OR_RESYNC)
}

/// The error for a partition that no longer contains the position `end_lsn`.
pub fn truncated(end_lsn: Lsn) -> Stop {
    let message = format!(
        "the topic does not reach back to the subscriber's position \
             {end_lsn}"
    );
    Stop::new(StopKind::LogTruncated, message)
        .detail(
            "There is a gap between the last applied transaction and the topic's first \
                 record.",
        )
        .hint(RECREATE_STREAM)
}

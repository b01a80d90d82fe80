//! A decoded record with its tables mapped to the subscriber.

use bytes::Bytes;
use walbraid_schemas::envelope::Envelope;

use crate::mapping::Target;

/// A Kafka record of the lane, decoded, with its tables mapped to the subscriber.
#[derive(Debug)]
pub struct Record {
    /// The Kafka offset.
    pub offset: i64,
    /// The size of the record's value.
    pub size_bytes: usize,
    /// The decoded value.
    pub envelope: Envelope,
    /// The mapping of each table in `Part::tables`. Empty if the record is not a part, or if its
    /// link was already applied.
    pub targets: Vec<Target>,
    /// For a PREPARE, the undecoded value, with any schemas that must be stored too; else empty.
    pub payload: Bytes,
}

//! A decoded record with its tables mapped to the subscriber.

use bytes::Bytes;
use walbraid_schemas::envelope::Envelope;
use walbraid_schemas::envelope::lanes::LaneInfo;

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
    /// The subscriber's table for each entry of `Part::tables`. Empty if the record is not part of
    /// a transaction (a heartbeat, for example), or if its transaction was already applied.
    pub targets: Vec<Target>,
    /// For a PREPARE, the bytes to store: the undecoded value and any Avro schemas. Else empty.
    pub payload: Bytes,
    /// The dependencies of the record's transaction on other lanes, if the stream has several.
    pub lane_info: Option<LaneInfo>,
}

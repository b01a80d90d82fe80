//! A decoded record with its tables mapped to the subscriber.

use bytes::Bytes;
use walbraid_schemas::envelope::Envelope;

use crate::mapping::Target;

/// A record of the lane, decoded and resolved.
#[derive(Debug)]
pub struct Record {
    /// Its offset.
    pub offset: i64,
    /// Size of its value.
    pub size_bytes: usize,
    /// What it holds.
    pub envelope: Envelope,
    /// What the tables of its part are on the subscriber, in the order of `Part::tables`; empty for
    /// other records, and for a part of what is applied already.
    pub targets: Vec<Target>,
    /// Its value as it came, of the records of a prepared transaction; else empty.
    pub payload: Bytes,
}

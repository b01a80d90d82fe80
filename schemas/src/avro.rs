//! Avro's encodings and names, and Confluent's framing of a datum.

pub mod names;
pub mod fingerprint;
pub mod frame;
pub(crate) mod datum;
pub(crate) mod varint;

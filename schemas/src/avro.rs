//! Avro's encodings and names, and Confluent's framing of a datum.

pub(crate) mod datum;
pub mod fingerprint;
pub mod frame;
pub mod names;
pub(crate) mod varint;

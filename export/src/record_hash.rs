//! Hashes of Kafka records. They are stored, so their definitions must not change.

use rdkafka::Message;
use rdkafka::message::BorrowedMessage;
use walbraid_kafka::client::read_headers;

/// The digest of a topic without records, which is the offset basis of FNV-1a.
pub(crate) const EMPTY_DIGEST: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Covers the partition, the key, the value and the headers.
pub(crate) fn hash_record(record: &BorrowedMessage<'_>) -> u64 {
    hash_with_value(record, record.payload().unwrap_or_default())
}

/// Stays the same if an event is exported again. Its value then has another time.
pub(crate) fn hash_identity(record: &BorrowedMessage<'_>) -> u64 {
    hash_with_value(record, &[u8::from(record.payload().is_some())])
}

fn hash_with_value(record: &BorrowedMessage<'_>, value: &[u8]) -> u64 {
    let mut hash = add_field(EMPTY_DIGEST, &record.partition().to_be_bytes());
    hash = add_field(hash, record.key().unwrap_or_default());
    hash = add_field(hash, value);
    for (name, value) in read_headers(record) {
        hash = add_field(add_field(hash, name.as_bytes()), value);
    }
    hash
}

pub(crate) fn add_field(mut hash: u64, field: &[u8]) -> u64 {
    let length = (field.len() as u64).to_be_bytes();
    for byte in length.iter().chain(field) {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
    }
    hash
}

//! Checks the envelope version that a record of the main topic declares.

use rdkafka::message::{BorrowedMessage, Message};
use walbraid_schemas::Stop;
use walbraid_schemas::envelope::{Version, headers};

use crate::client::read_headers;

/// Fails if this build cannot read the record's version. Do not call it for a foreign record,
/// whose headers mean nothing.
pub fn check_version(record: &BorrowedMessage<'_>) -> Result<(), Stop> {
    let header = read_headers(record).find(|(name, _)| *name == headers::VERSION);
    Version::of_header(header.map(|(_, value)| value), record.offset()).map(drop)
}

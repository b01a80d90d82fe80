//! The released versions of the envelope, each with its schema and its decoder.
//!
//! A topic outlives upgrades, so it can mix versions, and the decoder is chosen for each record.
//! The choice depends on the datum alone: stored prepared transactions have no Kafka headers, and
//! schema ids change when a registry is rebuilt.
//!
//! To add a version:
//!
//! 1. Add a variant, a schema and a decoder. Never change a released one.
//! 2. Make sure that no datum is valid in two versions with different meanings. Appending a field
//!    or a union branch does that, because a decoder must consume every byte.
//! 3. Write its number in the [`crate::envelope::headers::VERSION`] header, so that older readers
//!    report the version instead of a damaged record.
//! 4. Add `tests/golden/envelope-N.hex`.

use apache_avro::Schema;
use bytes::Bytes;

use super::{DecodeError, Envelope, codec};
use crate::error::{Stop, StopKind};

/// A version of the envelope that this build can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// The first release. Its records need no version header.
    V1 = 1,
    /// Adds [`crate::envelope::lanes::LaneInfo`]. Only streams with several lanes use it.
    V2 = 2,
    /// Only for a heartbeat with an [`crate::inventory::InventoryDelta`]. Earlier readers would
    /// ignore that header and miss out-of-sync marks, so the version stops them.
    V3 = 3,
}

impl Version {
    /// Every released version, newest first.
    pub const ALL: &[Version] = &[Version::V3, Version::V2, Version::V1];

    /// The number in the version header.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// The Avro schema.
    pub fn schema(self) -> &'static str {
        match self {
            Version::V1 => codec::SCHEMA,
            Version::V2 => codec::SCHEMA_V2.as_str(),
            Version::V3 => codec::SCHEMA_V3.as_str(),
        }
    }

    /// Decodes a datum of exactly this version. Rows share `datum`'s allocation.
    pub fn decode(self, datum: &Bytes) -> Result<Envelope, DecodeError> {
        match self {
            Version::V1 => codec::decode_v1(datum),
            Version::V2 | Version::V3 => codec::decode_later(datum, self),
        }
    }

    /// The version with this schema, however a registry has formatted the text.
    pub fn of_schema(text: &str) -> Option<Version> {
        // Equality compares names, types and order. `Schema::canonical_form` would do that too, but
        // it panics on some properties that a foreign schema can have.
        let wanted = Schema::parse_str(text).ok()?;
        let mut all = Version::ALL.iter().copied();
        all.find(|version| Schema::parse_str(version.schema()).is_ok_and(|own| own == wanted))
    }

    /// The version that the header of the record at `offset` declares. Fails if it is unknown.
    pub fn of_header(header: Option<&[u8]>, offset: i64) -> Result<Version, Stop> {
        let Some(header) = header else {
            return Ok(Version::V1);
        };
        let number = String::from_utf8_lossy(header).parse::<u32>().ok();
        let mut all = Version::ALL.iter().copied();
        all.find(|version| Some(version.number()) == number)
            .ok_or_else(|| unsupported(number, offset))
    }
}

/// Decodes an envelope of any released version. Rows share `datum`'s allocation. A reader that
/// applies changes needs [`super::decode_with_lanes`] to learn of other lanes.
pub fn decode(datum: &Bytes) -> Result<Envelope, DecodeError> {
    codec::decode_with_lanes(datum).map(|(envelope, _)| envelope)
}

fn unsupported(number: Option<u32>, offset: i64) -> Stop {
    let message = match number {
        Some(number) => format!("record {offset} has unsupported envelope version {number}"),
        None => format!("record {offset} has an invalid envelope version header"),
    };
    let newest = Version::ALL[0].number();
    Stop::new(StopKind::Undecodable, message)
        .detail(format!(
            "This walbraid reads envelope versions up to {newest}."
        ))
        .hint("Upgrade to the release that wrote the record, then restart. No data is lost.")
}

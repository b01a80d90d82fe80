//! The envelope as Avro bytes.
//!
//! A change that stands alone (a [`super::Fragment`]'s content) has the same bytes as inside the
//! `changes` array: it is a datum of that array's item type.

use std::sync::LazyLock;

use bytes::Bytes;

use super::reader::{read_change, read_envelope};
use super::writer::write_envelope;
use super::{Change, DecodeError, Envelope, Version};
use crate::avro::datum::DatumReader;
use crate::envelope::lanes::{self, LaneInfo};

/// The envelope's Avro schema, as it is registered under `<topic>-value`.
pub const SCHEMA: &str = include_str!("../../avsc/envelope.avsc");

/// The schema of version 2: [`SCHEMA`] with the field `lanes` appended.
pub(super) static SCHEMA_V2: LazyLock<String> = LazyLock::new(|| {
    let (fields, end) = SCHEMA.rsplit_once(']').unwrap_or_default();
    let info = include_str!("../../avsc/lanes.avsc");
    format!(r#"{fields}, {{"name": "lanes", "type": ["null", {info}], "default": null}}]{end}"#)
});

/// The schema of version 3: that of version 2 with the field `has_inventory_delta` appended.
pub(super) static SCHEMA_V3: LazyLock<String> = LazyLock::new(|| {
    let (fields, end) = SCHEMA_V2.rsplit_once(']').unwrap_or_default();
    let field = r#"{"name": "has_inventory_delta", "type": "boolean", "default": false}"#;
    format!("{fields}, {field}]{end}")
});

/// The Avro encodings of a null `lanes` and of a true `has_inventory_delta`.
const NO_LANES: u8 = 0;
const HAS_DELTA: u8 = 1;

/// Why a record cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot encode Avro datum: {0}")]
pub struct EncodeError(String);

/// Appends the envelope's Avro datum to `out`.
pub fn encode(envelope: &Envelope, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    write_envelope(envelope, out);
    Ok(())
}

/// Like [`encode`], but writes version 2 if there is `info`.
pub fn encode_with_lanes(
    envelope: &Envelope,
    info: Option<&LaneInfo>,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    encode(envelope, out)?;
    if let Some(info) = info {
        lanes::codec::write(info, out);
    }
    Ok(())
}

/// Like [`encode_with_lanes`], but writes version 3, for a heartbeat with an inventory delta.
pub fn encode_with_delta(
    envelope: &Envelope,
    info: Option<&LaneInfo>,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    encode_with_lanes(envelope, info, out)?;
    out.extend(info.is_none().then_some(NO_LANES));
    out.push(HAS_DELTA);
    Ok(())
}

/// Decodes an envelope of any version, with the lane information that version 2 adds.
pub fn decode_with_lanes(datum: &Bytes) -> Result<(Envelope, Option<LaneInfo>), DecodeError> {
    let mut input = DatumReader { rest: datum };
    let envelope = read_envelope(&mut input, datum)?;
    Ok((envelope, read_appended(input.rest)?.1))
}

/// Reads the fields that later versions append, which also show the version.
fn read_appended(rest: &[u8]) -> Result<(Version, Option<LaneInfo>), DecodeError> {
    let with_lanes = |version, bytes: &[u8]| Some((version, Some(lanes::codec::read(bytes)?)));
    match rest {
        [] => Ok((Version::V1, None)),
        [NO_LANES, HAS_DELTA] => Ok((Version::V3, None)),
        _ => with_lanes(Version::V2, rest)
            .or_else(|| with_lanes(Version::V3, rest.strip_suffix(&[HAS_DELTA])?))
            .ok_or(DecodeError::TrailingBytes(rest.len())),
    }
}

/// Reads an envelope of exactly `version`, without its lane information.
pub(super) fn decode_later(datum: &Bytes, version: Version) -> Result<Envelope, DecodeError> {
    let mut input = DatumReader { rest: datum };
    let envelope = read_envelope(&mut input, datum)?;
    match read_appended(input.rest)?.0 {
        found if found == version => Ok(envelope),
        found => Err(DecodeError::Datum(format!(
            "the envelope has version {}",
            found.number()
        ))),
    }
}

/// Reads a version 1 envelope from its Avro datum. Rows share `datum`'s allocation.
pub(super) fn decode_v1(datum: &Bytes) -> Result<Envelope, DecodeError> {
    let mut input = DatumReader { rest: datum };
    let envelope = read_envelope(&mut input, datum)?;
    input.finish().map(|()| envelope)
}

/// Reads one change from its Avro datum: what [`super::Fragment`]s make when joined.
pub fn decode_change(datum: &Bytes) -> Result<Change, DecodeError> {
    let mut input = DatumReader { rest: datum };
    let change = read_change(&mut input, datum)?;
    input.finish().map(|()| change)
}

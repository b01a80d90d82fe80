//! The envelope as Avro bytes.
//!
//! A change that stands alone (a [`super::Fragment`]'s content) has the same bytes as inside the
//! `changes` array: it is a datum of that array's item type.

use std::sync::LazyLock;

use bytes::Bytes;

use super::reader::{read_change, read_envelope};
use super::writer::write_envelope;
use super::{Change, DecodeError, Envelope};
use crate::datum::DatumReader;
use crate::lanes::{self, LaneInfo};

/// The envelope's Avro schema, as it is registered under `<topic>-value`.
pub const SCHEMA: &str = include_str!("../../avsc/envelope.avsc");

/// The schema of version 2: [`SCHEMA`] with the field `lanes` appended.
pub(super) static SCHEMA_V2: LazyLock<String> = LazyLock::new(|| {
    let (fields, end) = SCHEMA.rsplit_once(']').unwrap_or_default();
    let info = include_str!("../../avsc/lanes.avsc");
    format!(r#"{fields}, {{"name": "lanes", "type": ["null", {info}], "default": null}}]{end}"#)
});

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

/// Decodes an envelope of any version, with the lane information that version 2 adds.
pub fn decode_with_lanes(datum: &Bytes) -> Result<(Envelope, Option<LaneInfo>), DecodeError> {
    let mut input = DatumReader { rest: datum };
    let envelope = read_envelope(&mut input, datum)?;
    let info = match input.rest.len() {
        0 => None,
        left => Some(lanes::codec::read(input.rest).ok_or(DecodeError::TrailingBytes(left))?),
    };
    Ok((envelope, info))
}

/// Reads a version 2 envelope without its lane information.
pub(super) fn decode_v2(datum: &Bytes) -> Result<Envelope, DecodeError> {
    match decode_with_lanes(datum)? {
        (envelope, Some(_)) => Ok(envelope),
        (_, None) => Err(DecodeError::Datum("field \"lanes\" is missing".to_owned())),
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

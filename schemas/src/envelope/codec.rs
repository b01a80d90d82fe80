//! The envelope as Avro bytes: serde between bytes and the structs of [`super::form`].
//!
//! A change that stands alone (a [`super::Fragment`]'s content) has the same bytes as inside the
//! `changes` array: it is a datum of that array's item type.

use std::io::{BufRead, Write};
use std::sync::LazyLock;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_avro_fast::de::{DeserializerConfig, DeserializerState, read::SliceRead};

use super::form::{ChangeForm, EnvelopeForm};
use super::{Change, Envelope};
use crate::lanes::{self, LaneInfo};

/// The envelope's Avro schema, as it is registered under `<topic>-value`.
pub const SCHEMA: &str = include_str!("../../avsc/envelope.avsc");

/// The schema of version 2: [`SCHEMA`] with the field `lanes` appended.
pub(super) static SCHEMA_V2: LazyLock<String> = LazyLock::new(|| {
    let (fields, end) = SCHEMA.rsplit_once(']').unwrap_or_default();
    let info = include_str!("../../avsc/lanes.avsc");
    format!(r#"{fields}, {{"name": "lanes", "type": ["null", {info}], "default": null}}]{end}"#)
});

static ENVELOPE: LazyLock<serde_avro_fast::Schema> = LazyLock::new(|| parse(SCHEMA));
static CHANGE: LazyLock<serde_avro_fast::Schema> = LazyLock::new(|| parse(&change_schema()));

/// Why a record cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are no datum of the schema.
    #[error("invalid Avro datum: {0}")]
    Datum(String),
    /// Bytes are left behind the datum.
    #[error("{0} bytes remain after the Avro datum")]
    TrailingBytes(usize),
    /// A number is outside the range of its PostgreSQL type.
    #[error("field \"{field}\" is out of range: {value}")]
    OutOfRange {
        /// The field.
        field: &'static str,
        /// What it held.
        value: i64,
    },
}

/// Why a record cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot encode Avro datum: {0}")]
pub struct EncodeError(String);

/// Appends the envelope's Avro datum to `out`.
pub fn encode(envelope: &Envelope, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let start = out.len();
    let written = write(&EnvelopeForm::of(envelope), &ENVELOPE, &mut *out);
    if written.is_err() {
        out.truncate(start);
    }
    written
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
    let (form, rest) = read_prefix::<EnvelopeForm<'_>>(datum, &ENVELOPE)?;
    let info = match rest.len() {
        0 => None,
        left => Some(lanes::codec::read(rest).ok_or(DecodeError::TrailingBytes(left))?),
    };
    Ok((form.into_envelope(datum)?, info))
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
    read::<EnvelopeForm<'_>>(datum, &ENVELOPE)?.into_envelope(datum)
}

/// Writes the Avro datum of one change.
pub(super) fn write_change(change: &Change, out: impl Write) -> Result<(), EncodeError> {
    write(&ChangeForm::of(change), &CHANGE, out)
}

/// Reads one change from its Avro datum: what [`super::Fragment`]s make when joined.
pub fn decode_change(datum: &Bytes) -> Result<Change, DecodeError> {
    read::<ChangeForm<'_>>(datum, &CHANGE)?.into_change(datum)
}

fn parse(text: &str) -> serde_avro_fast::Schema {
    match text.parse() {
        Ok(schema) => schema,
        Err(error) => panic!("the built-in envelope schema is invalid: {error}"),
    }
}

/// The item type of `changes`, cut out of the envelope's schema.
fn change_schema() -> String {
    use serde_json::Value;
    let field = |record: &Value, name: &str| {
        let mut fields = record["fields"].as_array().into_iter().flatten();
        fields
            .find(|field| field["name"] == name)
            .map(|field| field["type"].clone())
    };
    let envelope: Value = serde_json::from_str(SCHEMA).unwrap_or_default();
    let bodies = field(&envelope, "body").unwrap_or_default();
    let part = bodies
        .as_array()
        .into_iter()
        .flatten()
        .find(|body| body["name"] == "Part");
    let changes = part
        .and_then(|part| field(part, "changes"))
        .unwrap_or_default();
    let mut items = changes["items"].clone();
    for record in items.as_array_mut().into_iter().flatten() {
        record["namespace"] = envelope["namespace"].clone();
    }
    items.to_string()
}

fn write<T: Serialize>(
    form: &T,
    schema: &serde_avro_fast::Schema,
    out: impl Write,
) -> Result<(), EncodeError> {
    let mut config = serde_avro_fast::ser::SerializerConfig::new(schema);
    serde_avro_fast::to_datum(form, out, &mut config)
        .map(|_| ())
        .map_err(|error| EncodeError(error.to_string()))
}

fn read<'a, T: Deserialize<'a>>(
    datum: &'a [u8],
    schema: &serde_avro_fast::Schema,
) -> Result<T, DecodeError> {
    match read_prefix(datum, schema)? {
        (form, []) => Ok(form),
        (_, rest) => Err(DecodeError::TrailingBytes(rest.len())),
    }
}

/// Reads a datum from the start of `datum`, and returns it with the remaining bytes.
fn read_prefix<'a, T: Deserialize<'a>>(
    datum: &'a [u8],
    schema: &serde_avro_fast::Schema,
) -> Result<(T, &'a [u8]), DecodeError> {
    let mut config = DeserializerConfig::new(schema);
    // Every item of every array takes at least a byte.
    config.max_seq_size = datum.len();
    let mut state = DeserializerState::with_config(SliceRead::new(datum), config);
    let form = T::deserialize(state.deserializer())
        .map_err(|error| DecodeError::Datum(error.to_string()))?;
    let left = state.into_reader().fill_buf().map_or(0, <[u8]>::len);
    Ok((form, datum.get(datum.len() - left..).unwrap_or_default()))
}

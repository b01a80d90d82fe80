//! Writes Kafka Connect values as bytes, in each syntax that an event or its schema uses.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use walbraid_schemas::text::name_non_finite;

use crate::settings::{BinaryMode, EventFormat};

/// A way to write values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueSyntax {
    /// Avro's binary encoding.
    Avro,
    /// The payload of `JsonConverter`, with bytes in Base64.
    Json,
    /// A default in an Avro schema: JSON with one character for each byte.
    AvroDefault,
    /// A header of Kafka Connect: JSON with decimals as numbers.
    Header,
}

impl From<EventFormat> for ValueSyntax {
    fn from(format: EventFormat) -> Self {
        match format {
            EventFormat::Avro => Self::Avro,
            EventFormat::Json => Self::Json,
        }
    }
}

/// Whether a value can be NULL, and where NULL stands in its Avro union.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValuePresence {
    Required,
    /// NULL is the first branch.
    Optional,
    /// NULL is the second branch, because Avro requires a default to be of the first.
    OptionalWithDefault,
}

/// The struct of an event for which a row is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowPart {
    Key,
    Value,
}

/// Appends values to a buffer. The caller follows the schema; nothing here checks it.
pub(crate) struct ValueWriter<'a> {
    pub(crate) syntax: ValueSyntax,
    pub(crate) out: &'a mut Vec<u8>,
}

impl ValueWriter<'_> {
    fn is_avro(&self) -> bool {
        self.syntax == ValueSyntax::Avro
    }

    /// Writes NULL, which `presence` must allow.
    pub(crate) fn write_null(&mut self, presence: ValuePresence) {
        if self.is_avro() {
            self.out
                .push(2 * u8::from(presence == ValuePresence::OptionalWithDefault));
        } else {
            self.out.extend_from_slice(b"null");
        }
    }

    /// Writes what precedes a value that is not NULL.
    pub(crate) fn mark_present(&mut self, presence: ValuePresence) -> &mut Self {
        if self.is_avro() && presence != ValuePresence::Required {
            self.out
                .push(2 * u8::from(presence == ValuePresence::Optional));
        }
        self
    }

    pub(crate) fn write_bool(&mut self, value: bool) {
        if self.is_avro() {
            self.out.push(value.into());
        } else {
            self.out
                .extend_from_slice(if value { b"true" } else { b"false" });
        }
    }

    pub(crate) fn write_int(&mut self, value: i64) {
        if self.is_avro() {
            push_varint(self.out, value);
        } else {
            push_integer(self.out, value);
        }
    }

    /// Writes an integer whose schema is [`ValuePresence::Optional`].
    pub(crate) fn write_optional_int(&mut self, value: Option<i64>) {
        match value {
            Some(value) => self.mark_present(ValuePresence::Optional).write_int(value),
            None => self.write_null(ValuePresence::Optional),
        }
    }

    pub(crate) fn write_float(&mut self, value: f32) {
        if self.is_avro() {
            self.out.extend_from_slice(&value.to_le_bytes());
        } else {
            self.write_float_text(value, value.into());
        }
    }

    pub(crate) fn write_double(&mut self, value: f64) {
        if self.is_avro() {
            self.out.extend_from_slice(&value.to_le_bytes());
        } else {
            self.write_float_text(value, value);
        }
    }

    /// Writes a float in Java's notation, so that JSON keys have the same bytes as Debezium's.
    fn write_float_text(&mut self, value: impl std::fmt::Display + std::fmt::UpperExp, wide: f64) {
        if !wide.is_finite() {
            return self.write_string(name_non_finite(wide).as_bytes());
        }
        let start = self.out.len();
        // Writing to a vector cannot fail.
        let _ = if wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
            write!(self.out, "{value}")
        } else {
            write!(self.out, "{value:E}")
        };
        let text = &self.out[start..];
        if !text.contains(&b'.') {
            let end = start + text.iter().take_while(|byte| **byte != b'E').count();
            self.out.splice(end..end, *b".0");
        }
    }

    /// Writes a string, given as UTF-8.
    pub(crate) fn write_string(&mut self, text: &[u8]) {
        if self.is_avro() {
            self.write_bytes(text);
        } else {
            push_json_string(self.out, text);
        }
    }

    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) {
        match self.syntax {
            ValueSyntax::Avro => {
                push_varint(self.out, bytes.len() as i64);
                self.out.extend_from_slice(bytes);
            }
            ValueSyntax::Json | ValueSyntax::Header => {
                let start = self.out.len() + 1;
                self.out
                    .resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
                // The slice has room for the padded text and the closing quote.
                let _ = STANDARD.encode_slice(bytes, &mut self.out[start..]);
            }
            ValueSyntax::AvroDefault => {
                let text: String = bytes.iter().copied().map(char::from).collect();
                push_json_string(self.out, text.as_bytes());
            }
        }
    }

    /// Writes bytes as they are, or as the string that `mode` asks for.
    pub(crate) fn write_binary(&mut self, bytes: &[u8], mode: BinaryMode) {
        match mode {
            BinaryMode::Bytes => self.write_bytes(bytes),
            BinaryMode::Base64 => self.write_string(STANDARD.encode(bytes).as_bytes()),
            BinaryMode::Base64UrlSafe => self.write_string(URL_SAFE.encode(bytes).as_bytes()),
            BinaryMode::Hex => self.write_string(format_hex(bytes).as_bytes()),
        }
    }

    pub(crate) fn begin_struct(&mut self) {
        if !self.is_avro() {
            self.out.push(b'{');
        }
    }

    /// Writes what precedes the value of a struct's field.
    pub(crate) fn begin_field(&mut self, name: &str) -> &mut Self {
        if !self.is_avro() {
            if self.out.last() != Some(&b'{') {
                self.out.push(b',');
            }
            push_json_string(self.out, name.as_bytes());
            self.out.push(b':');
        }
        self
    }

    pub(crate) fn end_struct(&mut self) {
        if !self.is_avro() {
            self.out.push(b'}');
        }
    }

    pub(crate) fn begin_array(&mut self) -> OpenArray {
        if !self.is_avro() {
            self.out.push(b'[');
        }
        OpenArray {
            start: self.out.len(),
            length: 0,
        }
    }

    /// Writes what precedes an element of the array.
    pub(crate) fn begin_item(&mut self, array: &mut OpenArray) -> &mut Self {
        if !self.is_avro() && array.length > 0 {
            self.out.push(b',');
        }
        array.length += 1;
        self
    }

    pub(crate) fn end_array(&mut self, array: OpenArray) {
        if !self.is_avro() {
            return self.out.push(b']');
        }
        if array.length > 0 {
            // The count precedes the elements, and was not known before them.
            let end = self.out.len();
            push_varint(self.out, array.length);
            let width = self.out.len() - end;
            self.out[array.start..].rotate_right(width);
        }
        self.out.push(0);
    }
}

/// An array between [`ValueWriter::begin_array`] and [`ValueWriter::end_array`].
pub(crate) struct OpenArray {
    start: usize,
    length: i64,
}

fn push_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Two lowercase digits for each byte.
pub(crate) fn format_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    String::from_iter(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])))
}

pub(crate) fn push_integer(out: &mut Vec<u8>, value: i64) {
    if value < 0 {
        out.push(b'-');
    }
    push_digits(out, value.unsigned_abs(), 1);
}

/// Appends a number with leading zeros up to `width` digits, which is from 1 to 20.
pub(crate) fn push_digits(out: &mut Vec<u8>, mut value: u64, width: usize) {
    let mut digits = [b'0'; 20];
    let mut start = digits.len();
    while value > 0 {
        start -= 1;
        digits[start] += (value % 10) as u8;
        value /= 10;
    }
    out.extend_from_slice(&digits[start.min(digits.len() - width)..]);
}

/// Appends a JSON string with the same escapes as Kafka Connect's.
pub(crate) fn push_json_string(out: &mut Vec<u8>, mut text: &[u8]) {
    out.push(b'"');
    let needs_escape = |byte: &u8| matches!(byte, 0..0x20 | b'"' | b'\\');
    while let Some(place) = text.iter().position(needs_escape) {
        out.extend_from_slice(&text[..place]);
        out.push(b'\\');
        match text[place] {
            0x08 => out.push(b'b'),
            b'\t' => out.push(b't'),
            b'\n' => out.push(b'n'),
            0x0c => out.push(b'f'),
            b'\r' => out.push(b'r'),
            byte @ (b'"' | b'\\') => out.push(byte),
            byte => drop(write!(out, "u{byte:04X}")),
        }
        text = &text[place + 1..];
    }
    out.extend_from_slice(text);
    out.push(b'"');
}

/// Turns a value in the syntax of a header into its text: a string loses its quotes.
pub(crate) fn remove_quotes(header: Vec<u8>) -> Vec<u8> {
    serde_json::from_slice::<String>(&header).map_or(header, String::into_bytes)
}

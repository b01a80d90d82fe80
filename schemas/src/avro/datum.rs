//! Avro's binary encoding of the types that the envelope is made of.
//!
//! The reader never panics, and does not trust a length or a count.

use crate::avro::varint;
use crate::lsn::Lsn;

/// The most items for which an array reserves memory before it has read them.
const RESERVED_ITEMS_MAX: usize = 1_024;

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

pub(crate) fn write_longs(values: &[i64], out: &mut Vec<u8>) {
    for value in values {
        varint::write(*value, out);
    }
}

pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    varint::write(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    write_bytes(text.as_bytes(), out);
}

/// Writes a union of null and one other type.
pub(crate) fn write_optional<T>(
    value: Option<T>,
    out: &mut Vec<u8>,
    write_value: impl FnOnce(T, &mut Vec<u8>),
) {
    varint::write(value.is_some().into(), out);
    if let Some(value) = value {
        write_value(value, out);
    }
}

pub(crate) fn write_array<T>(
    items: impl ExactSizeIterator<Item = T>,
    out: &mut Vec<u8>,
    write_item: impl Fn(T, &mut Vec<u8>),
) {
    if items.len() > 0 {
        varint::write(items.len() as i64, out);
        items.for_each(|item| write_item(item, out));
    }
    out.push(0);
}

/// Takes values from the front of a datum.
pub(crate) struct DatumReader<'a> {
    /// The bytes that have not been read.
    pub(crate) rest: &'a [u8],
}

impl<'a> DatumReader<'a> {
    /// The error for a value that is missing or invalid.
    #[cold]
    pub(crate) fn expected(&self, what: &str) -> DecodeError {
        let left = self.rest.len();
        DecodeError::Datum(format!("expected {what} at {left} bytes before the end"))
    }

    #[inline]
    pub(crate) fn long(&mut self) -> Result<i64, DecodeError> {
        varint::read(&mut self.rest).ok_or_else(|| self.expected("a number"))
    }

    /// Reads a number that must fit `T`.
    #[inline]
    pub(crate) fn number<T: TryFrom<i64>>(
        &mut self,
        field: &'static str,
    ) -> Result<T, DecodeError> {
        let value = self.long()?;
        T::try_from(value).map_err(|_| DecodeError::OutOfRange { field, value })
    }

    pub(crate) fn lsn(&mut self, field: &'static str) -> Result<Lsn, DecodeError> {
        self.number(field).map(Lsn)
    }

    /// Reads an enum whose symbols are `symbols`, in that order.
    pub(crate) fn symbol<T: Copy>(&mut self, symbols: &[T]) -> Result<T, DecodeError> {
        let index = usize::try_from(self.long()?).ok();
        let symbol = index.and_then(|index| symbols.get(index)).copied();
        symbol.ok_or_else(|| self.expected("a known symbol or branch"))
    }

    pub(crate) fn boolean(&mut self) -> Result<bool, DecodeError> {
        match self.fixed()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(self.expected("a boolean")),
        }
    }

    pub(crate) fn fixed<const SIZE: usize>(&mut self) -> Result<[u8; SIZE], DecodeError> {
        let split = self.rest.split_first_chunk();
        let (bytes, rest) = split.ok_or_else(|| self.expected("more bytes"))?;
        self.rest = rest;
        Ok(*bytes)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        varint::read_bytes(&mut self.rest).ok_or_else(|| self.expected("a length and its bytes"))
    }

    pub(crate) fn string(&mut self) -> Result<String, DecodeError> {
        let text = str::from_utf8(self.bytes()?);
        text.map(str::to_owned).map_err(|_| self.expected("UTF-8"))
    }

    /// Reads a union of null and one other type.
    pub(crate) fn optional<T>(
        &mut self,
        read_value: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        let is_present = self.symbol(&[false, true])?;
        is_present.then(|| read_value(self)).transpose()
    }

    /// Reads an array. Each item must take at least one byte.
    pub(crate) fn array<T>(
        &mut self,
        read_item: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(items);
            }
            // A negative count is followed by the block's size.
            if count < 0 {
                self.long()?;
            }
            let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
            if items.is_empty() {
                items.reserve_exact(count.min(RESERVED_ITEMS_MAX));
            }
            for _ in 0..count {
                items.push(read_item(self)?);
            }
        }
    }

    /// Fails unless every byte has been read.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes(left)),
        }
    }
}

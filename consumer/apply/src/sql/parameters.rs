//! The parameters of one statement, as Bind carries them.
//!
//! They live in one buffer that is used again: a length of four bytes, -1 for NULL, then the value.
//! Those that are too large to be held twice stay where their row lies.

use bytes::Bytes;
use walbraid_schemas::row::Value;

use walbraid_schemas::text::number;

/// Room that is kept between changes; what a larger row needed is given back.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A value of fewer bytes is copied: that costs less than to share it.
pub(crate) const SHARED_BYTES_MIN: usize = 256 * 1024;

/// Marks the length of a value that is shared, beside its place among these. No value is as long,
/// and no number as NULL's.
const SHARED: u32 = 1 << 31;

/// The parameters of the statement that was built last.
#[derive(Debug, Default)]
pub struct Parameters {
    encoded: Vec<u8>,
    /// Values that are too large to be held twice, in the memory of their rows.
    shared: Vec<Bytes>,
    count: usize,
}

impl Parameters {
    pub(crate) fn clear(&mut self) {
        self.encoded.clear();
        self.encoded.shrink_to(KEPT_BYTES_MAX);
        self.shared.clear();
        self.count = 0;
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// As they stand in a Bind message, after their number, but for the values that are shared.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Bytes of all of them.
    pub fn size_bytes(&self) -> usize {
        self.encoded.len() + self.shared.iter().map(Bytes::len).sum::<usize>()
    }

    /// One by one; none is NULL.
    pub fn values(&self) -> Values<'_> {
        Values {
            rest: &self.encoded,
            shared: &self.shared,
        }
    }

    /// The memory of one of the values, if it is shared.
    pub fn shared(&self, value: &[u8]) -> Option<&Bytes> {
        if value.len() < SHARED_BYTES_MIN {
            return None;
        }
        let mut shared = self.shared.iter();
        shared.find(|shared| std::ptr::eq(&shared[..], value))
    }

    pub(crate) fn share(&mut self, value: Bytes) {
        self.count += 1;
        let mark = SHARED | self.shared.len() as u32;
        self.encoded.extend_from_slice(&mark.to_be_bytes());
        self.shared.push(value);
    }

    #[inline]
    pub(crate) fn push(&mut self, value: Value<'_>, binary: bool) {
        self.count += 1;
        let out = &mut self.encoded;
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        match value {
            Value::Null | Value::Unchanged | Value::NotSent => {
                out[start..].copy_from_slice(&(-1_i32).to_be_bytes());
                return;
            }
            Value::Bool(value) => out.push(if value { b't' } else { b'f' }),
            Value::Int(value) => number::write_integer(value, out),
            Value::Float4(value) => number::write_float4(value, out),
            Value::Float8(value) => number::write_float8(value, out),
            Value::Text(value) => out.extend_from_slice(value.as_bytes()),
            Value::Bytes(value) if binary => out.extend_from_slice(value),
            Value::Bytes(value) => number::write_hex(value, out),
        }
        // A value beyond 1 GB is refused by the protocol's own limit on the message.
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }
}

/// The values of [`Parameters`].
#[derive(Clone, Debug)]
pub struct Values<'a> {
    rest: &'a [u8],
    shared: &'a [Bytes],
}

impl<'a> Values<'a> {
    /// What these bytes are, which [`Parameters::encoded`] gave.
    pub(crate) fn new(encoded: &'a [u8]) -> Self {
        Self {
            rest: encoded,
            shared: &[],
        }
    }
}

impl<'a> Iterator for Values<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Self::Item> {
        let (length, rest) = self.rest.split_first_chunk::<4>()?;
        let length = u32::from_be_bytes(*length);
        if length == u32::MAX {
            self.rest = rest;
            return Some(None);
        }
        if length & SHARED != 0 {
            self.rest = rest;
            let value = self.shared.get((length ^ SHARED) as usize)?;
            return Some(Some(value));
        }
        let (value, rest) = rest.split_at_checked(length as usize)?;
        self.rest = rest;
        Some(Some(value))
    }
}

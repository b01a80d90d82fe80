//! `numeric` and `money`.

use super::ValueProblem;

/// A finite `numeric`, split into its parts.
pub(crate) struct DecimalText<'a> {
    is_negative: bool,
    whole: &'a [u8],
    /// The digits after the point, without trailing zeros.
    fraction: &'a [u8],
}

/// As many digits as can multiply a byte without overflowing 64 bits.
const CHUNK_DIGITS: usize = 16;

impl<'a> DecimalText<'a> {
    pub(crate) fn parse(text: &'a [u8]) -> Result<Self, ValueProblem> {
        if matches!(text, b"NaN" | b"Infinity" | b"-Infinity") {
            return Err(ValueProblem::NonFiniteDecimal);
        }
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        let digits = unsigned
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        let (whole, rest) = unsigned.split_at(digits);
        let mut fraction = match rest {
            [] => rest,
            [b'.', fraction @ ..] => fraction,
            _ => return Err(ValueProblem::Malformed),
        };
        if whole.is_empty() || !fraction.iter().all(u8::is_ascii_digit) {
            return Err(ValueProblem::Malformed);
        }
        while let [rest @ .., b'0'] = fraction {
            fraction = rest;
        }
        Ok(Self {
            is_negative: unsigned.len() < text.len(),
            whole,
            fraction,
        })
    }

    /// The smallest scale that holds the value and is not negative.
    pub(crate) fn minimal_scale(&self) -> i32 {
        i32::try_from(self.fraction.len()).unwrap_or(i32::MAX)
    }

    /// The number of zeros that extend the fraction to `scale` digits.
    fn count_padding(&self, scale: i32) -> Result<usize, ValueProblem> {
        let width = usize::try_from(scale).unwrap_or(0);
        width
            .checked_sub(self.fraction.len())
            .ok_or(ValueProblem::OutOfRange)
    }

    /// Appends the digits, with exactly `scale` of them after the point.
    pub(crate) fn push_text(&self, scale: i32, out: &mut Vec<u8>) -> Result<(), ValueProblem> {
        let padding = self.count_padding(scale)?;
        out.extend(self.is_negative.then_some(b'-'));
        out.extend_from_slice(self.whole);
        out.extend((scale > 0).then_some(b'.'));
        out.extend_from_slice(self.fraction);
        out.resize(out.len() + padding, b'0');
        Ok(())
    }

    /// Replaces the content of `out` with the value times 10 to the power of `scale`, in the
    /// shortest big-endian two's complement.
    pub(crate) fn write_unscaled(&self, scale: i32, out: &mut Vec<u8>) -> Result<(), ValueProblem> {
        let padding = self.count_padding(scale)?;
        let dropped = scale.min(0).unsigned_abs() as usize;
        let (whole, zeros) = self
            .whole
            .split_at(self.whole.len().saturating_sub(dropped));
        if zeros.iter().any(|digit| *digit != b'0') {
            return Err(ValueProblem::OutOfRange);
        }
        // The number is built with its lowest byte first.
        out.clear();
        for chunk in whole
            .chunks(CHUNK_DIGITS)
            .chain(self.fraction.chunks(CHUNK_DIGITS))
        {
            let value = chunk
                .iter()
                .fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
            shift_and_add(out, chunk.len(), value);
        }
        for done in (0..padding).step_by(CHUNK_DIGITS) {
            shift_and_add(out, CHUNK_DIGITS.min(padding - done), 0);
        }
        out.push(0);
        if self.is_negative {
            let mut carry = true;
            for byte in out.iter_mut() {
                (*byte, carry) = (!*byte).overflowing_add(carry.into());
            }
        }
        while matches!(out[..], [.., 0..0x80, 0] | [.., 0x80..=0xff, 0xff]) {
            out.pop();
        }
        out.reverse();
        Ok(())
    }
}

/// Multiplies a little-endian number by 10 to the power of `digits`, and adds `carry`.
fn shift_and_add(number: &mut Vec<u8>, digits: usize, mut carry: u64) {
    let factor = 10_u64.pow(digits as u32);
    for byte in number.iter_mut() {
        carry += u64::from(*byte) * factor;
        *byte = carry as u8;
        carry >>= 8;
    }
    while carry > 0 {
        number.push(carry as u8);
        carry >>= 8;
    }
}

/// Turns `money` under `lc_monetary = C`, such as `-$1,234.50`, into the text of a `numeric`.
pub(crate) fn strip_currency<'b>(
    text: &[u8],
    buffer: &'b mut [u8; 32],
) -> Result<&'b [u8], ValueProblem> {
    let mut length = 0;
    for &byte in text.iter().filter(|byte| !matches!(byte, b'$' | b',')) {
        *buffer.get_mut(length).ok_or(ValueProblem::Malformed)? = byte;
        length += 1;
    }
    Ok(&buffer[..length])
}

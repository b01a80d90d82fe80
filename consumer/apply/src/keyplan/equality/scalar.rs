//! Canonical forms of scalar values in PostgreSQL's text format.
//!
//! Each function accepts the format of the type's output function, and gives the same result for
//! values that the database considers equal. If equal values always have identical text, the
//! function only checks the format and returns the text.

use std::net::IpAddr;
use std::str::from_utf8;

use walbraid_schemas::text::{bytea_digits, put_bytea};

use super::digest::KeyDigest;

/// Parses a decimal integer that has no plus sign and no leading zeros.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    if let [digit @ b'0'..=b'9'] = text {
        return Some(i64::from(digit - b'0'));
    }
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if !matches!(digits.first(), Some(b'1'..=b'9')) {
        return None;
    }
    from_utf8(text).ok()?.parse().ok()
}

/// Parses a decimal integer that has no sign and no leading zeros.
pub(crate) fn unsigned(text: &[u8]) -> Option<u64> {
    match text {
        b"0" => Some(0),
        [b'1'..=b'9', ..] => from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

/// The text without trailing spaces.
pub(crate) fn trimmed(text: &[u8]) -> &[u8] {
    let end = text.iter().rposition(|&byte| byte != b' ');
    &text[..end.map_or(0, |last| last + 1)]
}

/// Hashes text so that the case folding of no locale changes the result. `lower()` crosses the
/// ASCII boundary only for i (İ, and Turkish I to ı) and k (the Kelvin sign). So these two letters
/// and all non-ASCII characters are skipped, as are trailing spaces.
pub(crate) fn folded(text: &[u8], digest: &mut KeyDigest) {
    let (mut word, mut length) = (0_u64, 0_u64);
    for byte in trimmed(text) {
        let byte = byte.to_ascii_lowercase();
        if byte.is_ascii() && !matches!(byte, b'i' | b'k') {
            word = word << 8 | u64::from(byte);
            length += 1;
            if length.is_multiple_of(8) {
                digest.word(word);
                word = 0;
            }
        }
    }
    digest.word(word);
    digest.word(length);
}

/// Checks a `"char"`: empty, one ASCII byte, or the octal escape of a non-ASCII byte.
pub(crate) fn char(text: &[u8]) -> Option<&[u8]> {
    match text {
        [] | [0..=127] | [b'\\', b'2' | b'3', b'0'..=b'7', b'0'..=b'7'] => Some(text),
        _ => None,
    }
}

/// Hashes a bytea in hex format.
pub(crate) fn bytea(text: &[u8], digest: &mut KeyDigest) -> Option<()> {
    let digits = bytea_digits(text).ok()?;
    let mut bytes = Vec::with_capacity(digits.len() / 2);
    put_bytea(digits, &mut bytes).ok()?;
    digest.bytes(&bytes);
    Some(())
}

/// Hashes a numeric by its sign, the position of its first significant digit, and its significant
/// digits. `None` if rounding to `scale` would change it.
pub(crate) fn numeric(text: &[u8], scale: Option<i32>, digest: &mut KeyDigest) -> Option<()> {
    match text {
        b"NaN" => return one(1 << 32, digest),
        b"Infinity" => return one(2 << 32, digest),
        b"-Infinity" => return one(3 << 32, digest),
        _ => {}
    }
    let (negative, text) = match text.strip_prefix(b"-") {
        Some(text) => (true, text),
        None => (false, text),
    };
    let (mantissa, exponent) = match text.iter().position(|&byte| byte == b'e') {
        Some(at) => (&text[..at], exponent(&text[at + 1..])?),
        None => (text, 0),
    };
    let point = mantissa.iter().position(|&byte| byte == b'.');
    let whole = point.unwrap_or(mantissa.len());
    let significant = |byte: &u8| matches!(byte, b'1'..=b'9');
    let form = |(at, byte): (usize, &u8)| byte.is_ascii_digit() || Some(at) == point;
    let ends = whole > 0 && mantissa.last() != Some(&b'.');
    if !ends || !mantissa.iter().enumerate().all(form) {
        return None;
    }
    let (Some(first), Some(last)) = (
        mantissa.iter().position(significant),
        mantissa.iter().rposition(significant),
    ) else {
        return one(0, digest);
    };
    // The power of ten of the digit at index `at`.
    let power = |at: usize| whole as i32 - at as i32 - i32::from(at < whole) + exponent;
    if scale.is_some_and(|scale| power(last) < -scale) {
        return None;
    }
    digest.word(u64::from(power(first) as u32) | u64::from(negative) << 33 | 1 << 34);
    let (mut word, mut count) = (1_u64, 0_u64);
    for digit in mantissa[first..=last].iter().filter(|&&byte| byte != b'.') {
        word = word * 10 + u64::from(digit - b'0');
        count += 1;
        if count.is_multiple_of(18) {
            digest.word(word);
            word = 1;
        }
    }
    digest.word(word);
    digest.word(count);
    Some(())
}

/// Hashes a value that is represented by a single word.
fn one(word: u64, digest: &mut KeyDigest) -> Option<()> {
    digest.word(word);
    Some(())
}

fn exponent(text: &[u8]) -> Option<i32> {
    let digits = text.strip_prefix(b"+").unwrap_or(text);
    let exponent: i32 = from_utf8(digits).ok()?.parse().ok()?;
    (-200_000..200_000).contains(&exponent).then_some(exponent)
}

/// Checks a UUID: lowercase hex digits in groups of 8, 4, 4, 4 and 12.
pub(crate) fn uuid(text: &[u8]) -> Option<&[u8]> {
    let fits = |(at, byte): (usize, &u8)| match at {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => hexadecimal(*byte),
    };
    (text.len() == 36 && text.iter().enumerate().all(fits)).then_some(text)
}

fn hexadecimal(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

/// Hashes an IP address and its prefix length.
pub(crate) fn inet(text: &[u8], digest: &mut KeyDigest) -> Option<()> {
    let text = from_utf8(text).ok()?;
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(unsigned(bits.as_bytes())?)),
        None => (text, None),
    };
    match address.parse().ok()? {
        IpAddr::V4(address) => {
            digest.word(u64::from(u32::from(address)) | bits.unwrap_or(32) << 32 | 4 << 48);
        }
        IpAddr::V6(address) => {
            let number = u128::from(address);
            digest.word(bits.unwrap_or(128) | 6 << 48);
            digest.word(number as u64);
            digest.word((number >> 64) as u64);
        }
    }
    Some(())
}

/// Checks a MAC address: pairs of lowercase hex digits, separated by colons.
pub(crate) fn mac(text: &[u8], bytes: usize) -> Option<&[u8]> {
    let fits = |(at, byte): (usize, &u8)| match at % 3 {
        2 => *byte == b':',
        _ => hexadecimal(*byte),
    };
    (text.len() == bytes * 3 - 1 && text.iter().enumerate().all(fits)).then_some(text)
}

/// Checks that a bit string has only zeros and ones.
pub(crate) fn bit(text: &[u8]) -> Option<&[u8]> {
    let fits = |byte: &u8| matches!(byte, b'0' | b'1');
    text.iter().all(fits).then_some(text)
}

/// Hashes an amount such as `-$1,234.56`.
pub(crate) fn money(text: &[u8], digest: &mut KeyDigest) -> Option<()> {
    let (negative, text) = match text.strip_prefix(b"-") {
        Some(text) => (true, text),
        None => (false, text),
    };
    let (whole, cents) = text.strip_prefix(b"$")?.split_last_chunk::<3>()?;
    if cents[0] != b'.' || whole.is_empty() {
        return None;
    }
    let mut sum = 0_u64;
    for byte in whole
        .iter()
        .filter(|&&byte| byte != b',')
        .chain(&cents[1..])
    {
        let digit = u64::from(byte.checked_sub(b'0').filter(|digit| *digit < 10)?);
        sum = sum.checked_mul(10)?.checked_add(digit)?;
    }
    digest.word(sum);
    digest.word(u64::from(negative && sum > 0));
    Some(())
}

/// Parses an LSN such as `16/B374D848`.
pub(crate) fn lsn(text: &[u8]) -> Option<u64> {
    let (high, low) = from_utf8(text).ok()?.split_once('/')?;
    let half = |text: &str| {
        let fits = (1..=8).contains(&text.len()) && !text.starts_with('+');
        u32::from_str_radix(text, 16).ok().filter(|_| fits)
    };
    Some(u64::from(half(high)?) << 32 | u64::from(half(low)?))
}

//! PostgreSQL's text form of a float.
//!
//! Both PostgreSQL and Rust write the fewest digits that identify the float, but they settle ties
//! differently. Of two equally near numbers, PostgreSQL takes the one with an even last digit. It
//! also never takes a number that lies exactly between two floats.
//!
//! A key has Rust's digits, because 0.2.0 wrote those and a key must keep its bytes.

use std::fmt::LowerExp;
use std::str::FromStr;

use walbraid_schemas::text::float::write_digits;
use walbraid_schemas::text::name_non_finite;

use crate::writer::RowPart;

/// Below this, a number between two floats has more digits than either of them.
const MIDPOINT_MIN: f64 = (1 << 24) as f64;
/// A change in this decimal place after a number's last one moves it only off a midpoint.
const NUDGE_DIGITS: usize = 40;
/// Enough to identify every float.
const FLOAT_DIGITS_MAX: usize = 17;

/// PostgreSQL writes a float without an exponent if that is from -4 to below `exponent_limit`.
pub(crate) fn push_float_text<F>(value: F, exponent_limit: i32, part: RowPart, out: &mut Vec<u8>)
where
    F: Copy + Into<f64> + LowerExp + FromStr,
{
    let wide: f64 = value.into();
    if !wide.is_finite() {
        return out.extend_from_slice(name_non_finite(wide).as_bytes());
    }
    let (digits, exponent) = match part {
        RowPart::Key => split_digits(&format!("{value:e}")),
        RowPart::Value => choose_digits(value),
    };
    let (digits, is_negative) = (digits.to_string(), wide.is_sign_negative());
    write_digits(
        is_negative,
        (digits.as_bytes(), exponent),
        exponent_limit,
        out,
    );
}

/// The significant digits, and the exponent of the first.
fn choose_digits<F: Copy + Into<f64> + LowerExp + FromStr>(value: F) -> (u64, i32) {
    let size = value.into().abs();
    let is_value = |text: String| text.parse::<F>().is_ok_and(|read| read.into() == size);
    let identifies = |&(digits, exponent): &(u64, i32)| {
        let last = exponent - digits.checked_ilog10().unwrap_or(0) as i32;
        if size < MIDPOINT_MIN {
            return is_value(format!("{digits}e{last}"));
        }
        is_value(format!("{digits}.{:0>NUDGE_DIGITS$}e{last}", 1))
            && is_value(format!("{}.{:9>NUDGE_DIGITS$}e{last}", digits - 1, 9))
    };
    let round = |places: usize| split_digits(&format!("{value:.places$e}"));
    let shortest = split_digits(&format!("{value:e}"));
    let places = shortest.0.checked_ilog10().unwrap_or(0) as usize;
    let longer = (places + 1..FLOAT_DIGITS_MAX).map(round);
    let mut candidates = [round(places), shortest].into_iter().chain(longer);
    candidates.find(identifies).unwrap_or(shortest)
}

fn split_digits(scientific: &str) -> (u64, i32) {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let digits = digits.fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
    (digits, exponent.parse().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_have_the_digits_that_postgresql_writes() {
        let mut out = Vec::new();
        for value in [1e23, 2_f64.powi(50) + 0.25, 5e-324, 1e-4, -0.0, 1e14] {
            push_float_text(value, 15, RowPart::Value, &mut out);
            out.push(b' ');
        }
        let power = 2_f32.powi(21);
        for value in [power + 0.25, power + 0.75, 9e9, 8.0 * power, 123_456.7] {
            push_float_text(value, 6, RowPart::Value, &mut out);
            out.push(b' ');
        }
        let expected = "9.999999999999999e+22 1.1258999068426242e+15 5e-324 0.0001 -0 \
            100000000000000 2.0971522e+06 2.0971528e+06 8.999999e+09 1.6777216e+07 123456.7 ";
        assert_eq!(out, expected.as_bytes());
    }
}

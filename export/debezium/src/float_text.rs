//! The text of a float in a key.
//!
//! A key has Rust's digits, because 0.2.0 wrote those and a key must keep its bytes. They differ
//! from PostgreSQL's where two numbers are equally near.

use std::fmt::LowerExp;

use walbraid_schemas::text::float::write_digits;
use walbraid_schemas::text::name_non_finite;

/// PostgreSQL writes a float without an exponent if that is from -4 to below `exponent_limit`.
pub(crate) fn push_key_float<F>(value: F, exponent_limit: i32, out: &mut Vec<u8>)
where
    F: Copy + Into<f64> + LowerExp,
{
    let wide: f64 = value.into();
    if !wide.is_finite() {
        return out.extend_from_slice(name_non_finite(wide).as_bytes());
    }
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let digits = Vec::from_iter(mantissa.bytes().filter(u8::is_ascii_digit));
    let exponent = exponent.parse().unwrap_or(0);
    write_digits(
        wide.is_sign_negative(),
        (&digits, exponent),
        exponent_limit,
        out,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_digits_that_rust_writes() {
        let mut out = Vec::new();
        for value in [1e23, 5e-324, 1e-4, -0.0, 1e14, f64::NAN] {
            push_key_float(value, 15, &mut out);
            out.push(b' ');
        }
        assert_eq!(out, b"1e+23 5e-324 0.0001 -0 100000000000000 NaN ");
    }
}

//! Writes a float's digits in the notation of `float4out` and `float8out`. The caller chooses the
//! digits.

use std::iter::repeat_n;

/// Appends the number `d.ddd` times ten to the `exponent`. `digits` has at least one ASCII digit.
///
/// The notation is fixed if the exponent is from -4 to below `exponent_limit`, which is 6 for a
/// `real` and 15 for a `double precision`. Otherwise it is scientific.
#[inline]
pub fn write_digits(
    is_negative: bool,
    (digits, exponent): (&[u8], i32),
    exponent_limit: i32,
    out: &mut Vec<u8>,
) {
    if is_negative {
        out.push(b'-');
    }
    let size = exponent.unsigned_abs() as usize;
    if !(-4..exponent_limit).contains(&exponent) {
        write_with_point(digits, 1, out);
        out.extend_from_slice(if exponent < 0 { b"e-" } else { b"e+" });
        let places = [size / 100, size / 10, size].map(|part| b'0' + (part % 10) as u8);
        out.extend_from_slice(&places[usize::from(size < 100)..]);
    } else if exponent < 0 {
        out.extend_from_slice(b"0.");
        out.extend(repeat_n(b'0', size - 1));
        out.extend_from_slice(digits);
    } else {
        write_with_point(digits, size + 1, out);
    }
}

/// Appends `whole` digits, padded with zeros, and any others after a decimal point.
#[inline]
fn write_with_point(digits: &[u8], whole: usize, out: &mut Vec<u8>) {
    if digits.len() <= whole {
        out.extend_from_slice(digits);
        out.extend(repeat_n(b'0', whole - digits.len()));
    } else {
        out.extend_from_slice(&digits[..whole]);
        out.push(b'.');
        out.extend_from_slice(&digits[whole..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exponent_chooses_the_notation() {
        for (digits, exponent, expected) in [
            ("0", 0, "0"),
            ("125", 1, "12.5"),
            ("125", 2, "125"),
            ("125", 5, "125000"),
            ("125", 6, "1.25e+06"),
            ("125", -1, "0.125"),
            ("125", -4, "0.000125"),
            ("1", -5, "1e-05"),
            ("1", 99, "1e+99"),
            ("1", 100, "1e+100"),
            ("5", -324, "5e-324"),
        ] {
            for (is_negative, sign) in [(false, ""), (true, "-")] {
                let mut out = Vec::new();
                write_digits(is_negative, (digits.as_bytes(), exponent), 6, &mut out);
                assert_eq!(out, format!("{sign}{expected}").as_bytes());
            }
        }
    }
}

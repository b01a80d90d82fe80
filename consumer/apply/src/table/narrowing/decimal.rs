//! The significant digits of a decimal number, and whether a float type preserves them.

use std::fmt::LowerExp;
use std::str::FromStr;

/// The magnitude of a finite number other than zero.
pub(super) struct DecimalMagnitude<'a> {
    /// From the first to the last digit that is not zero; may include the decimal point.
    significant: &'a str,
    /// The decimal place of the last of these digits: 2 for 0.25, -2 for 300.
    pub(super) scale: i64,
}

impl<'a> DecimalMagnitude<'a> {
    /// `None` for zero, NaN, the infinities, and text that is not a number.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let text = text.trim().trim_start_matches(['-', '+', '$']);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        if !mantissa
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'.')
        {
            return None;
        }
        let point = i64::try_from(mantissa.find('.').unwrap_or(mantissa.len())).ok()?;
        let head = mantissa.trim_end_matches(['0', '.']);
        let end = i64::try_from(head.len()).ok().filter(|end| *end > 0)?;
        Some(Self {
            significant: head.trim_start_matches(['0', '.']),
            scale: end - point - i64::from(end > point) - i64::from(exponent.parse::<i32>().ok()?),
        })
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.significant.bytes().filter(u8::is_ascii_digit)
    }
}

/// No `float8` has more significant digits than this.
const FLOAT_DIGITS_MAX: usize = 800;

/// Whether the nearest `F` differs from the number in a digit that the text has.
pub(super) fn float_rounds<F: FromStr + LowerExp>(text: &str) -> bool {
    let (Some(number), Ok(float)) = (DecimalMagnitude::parse(text), text.trim().parse::<F>())
    else {
        return false;
    };
    // Overflow and underflow do not parse here. The server rejects both.
    let differs = |stored: String| {
        DecimalMagnitude::parse(&stored).is_some_and(|stored| {
            stored.scale != number.scale || stored.digits().ne(number.digits())
        })
    };
    // PostgreSQL sometimes prints a float with more digits than its shortest form has.
    let precision = number.digits().count().min(FLOAT_DIGITS_MAX) - 1;
    differs(format!("{float:e}")) && differs(format!("{float:.precision$e}"))
}

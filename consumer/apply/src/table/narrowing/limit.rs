//! What each scalar type of PostgreSQL discards from its input without an error.

use super::decimal::{DecimalMagnitude, float_rounds};
use super::json;
use super::temporal::IntervalFields;

/// The modifiers of `numeric`, `varchar` and `bpchar` include the size of a length header.
const HEADER: i32 = 4;
/// `NAMEDATALEN` - 1.
const NAME_BYTES_MAX: usize = 63;
/// Apply sessions set `lc_monetary` to C.
const MONEY_SCALE: i32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueLimit {
    /// Rounds to this many decimal places.
    Scale(i32),
    Float4,
    Float8,
    /// `real` that receives `double precision`, whose exact value is known.
    Float4OfFloat8,
    /// Drops the leading zeros, plus sign and spaces of a string.
    Integer,
    /// Drops the leading zeros and plus sign of a string, and rounds it if there is a scale.
    Numeric(Option<i32>),
    /// `oid` wraps negative numbers around.
    Unsigned,
    Temporal(IntervalFields),
    /// Drops spaces beyond this many characters.
    Characters(usize),
    /// `character` does not distinguish trailing spaces from padding.
    Padded,
    /// Truncates to this many bytes.
    Bytes(usize),
    /// `jsonb` drops duplicate keys.
    UniqueKeys,
}

impl ValueLimit {
    /// Each type is a `typname` and a modifier. An unknown source has an empty name.
    pub(super) fn between(source: (&str, i32), target: (&str, i32)) -> Option<Self> {
        if source == target {
            return None;
        }
        let ((from, from_modifier), (to, modifier)) = (source, target);
        let fits_digits = |max| match from {
            "int2" => true,
            "int4" | "oid" => max >= 10,
            "numeric" => from_modifier >= HEADER && (from_modifier - HEADER) >> 16 <= max,
            _ => false,
        };
        match (from, to) {
            ("text" | "varchar", "numeric") => Some(Self::Numeric(scale(target))),
            (_, "numeric" | "money") => {
                let kept = scale(target)?;
                scale(source)
                    .is_none_or(|sent| sent > kept)
                    .then_some(Self::Scale(kept))
            }
            ("float4", "float8") | ("char", "name") => None,
            ("float8", "float4") => Some(Self::Float4OfFloat8),
            (_, "float4") => (!fits_digits(6)).then_some(Self::Float4),
            (_, "float8") => (!fits_digits(15)).then_some(Self::Float8),
            ("text" | "varchar", "int2" | "int4" | "int8") => Some(Self::Integer),
            (_, "oid") => Some(Self::Unsigned),
            ("text" | "varchar", "bpchar") => Some(Self::Padded),
            ("varchar", "varchar") if (HEADER..=modifier).contains(&from_modifier) => None,
            ("text" | "varchar" | "name" | "", "varchar") => {
                usize::try_from(modifier.checked_sub(HEADER)?)
                    .ok()
                    .map(Self::Characters)
            }
            (_, "name") => Some(Self::Bytes(NAME_BYTES_MAX)),
            (_, "char") => Some(Self::Bytes(1)),
            (_, "jsonb") => Some(Self::UniqueKeys),
            _ => {
                let kept = IntervalFields::of_type(to, modifier)?;
                let fits = IntervalFields::of_type(from, from_modifier)
                    .is_some_and(|sent| kept.holds(sent));
                (!fits).then_some(Self::Temporal(kept))
            }
        }
    }

    pub(super) fn changes(self, text: &str) -> bool {
        match self {
            Self::Scale(kept) => {
                DecimalMagnitude::parse(text).is_some_and(|sent| sent.scale > kept.into())
            }
            Self::Float4 => float_rounds::<f32>(text),
            Self::Float8 => float_rounds::<f64>(text),
            Self::Float4OfFloat8 => match (text.parse::<f64>(), text.parse::<f32>()) {
                (Ok(sent), Ok(kept)) => kept.is_finite() && kept != 0.0 && f64::from(kept) != sent,
                _ => false,
            },
            Self::Integer => text
                .trim()
                .parse::<i64>()
                .is_ok_and(|kept| kept.to_string() != text),
            Self::Numeric(scale) => {
                let digits = text.trim_start_matches('-').as_bytes();
                let has_prefix = matches!(digits, [b'0' | b'+', b'0'..=b'9', ..]);
                has_prefix && text.parse::<f64>().is_ok()
                    || scale.is_some_and(|kept| Self::Scale(kept).changes(text))
            }
            Self::Unsigned => text.parse::<i32>().is_ok_and(i32::is_negative),
            Self::Temporal(kept) => !kept.holds(IntervalFields::of_value(text)),
            Self::Characters(max) => {
                let exceeds = |text: &str| text.chars().count() > max;
                text.ends_with(' ') && exceeds(text) && !exceeds(text.trim_end_matches(' '))
            }
            Self::Padded => text.ends_with(' '),
            // "char" writes a byte above 127 as `\ooo`.
            Self::Bytes(1) if matches!(text.as_bytes(), [b'\\', b'0'..=b'3', _, _]) => false,
            Self::Bytes(max) => text.len() > max,
            Self::UniqueKeys => json::has_duplicate_key(text),
        }
    }
}

/// The number of decimal places of a type, if it is fixed.
fn scale((name, modifier): (&str, i32)) -> Option<i32> {
    match name {
        "int2" | "int4" | "int8" | "oid" => Some(0),
        "money" => Some(MONEY_SCALE),
        // The low 11 bits are a signed number.
        "numeric" if modifier >= HEADER => Some(((modifier - HEADER) << 21) >> 21),
        _ => None,
    }
}

//! Parsers of PostgreSQL's text forms, under the settings that the producer fixes.
//!
//! They accept any bytes without a panic. Those of the usual settings allocate nothing.

pub(crate) mod array;
pub(crate) mod binary;
pub(crate) mod copy;
pub(crate) mod decimal;
pub(crate) mod json;
pub(crate) mod temporal;

/// Why a value cannot be written to its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueProblem {
    /// The text is not of the column's type.
    Malformed,
    /// A precise decimal is NaN or infinite.
    NonFiniteDecimal,
    /// The value is infinite, too large or too precise for the field.
    OutOfRange,
    /// An array has more than one dimension.
    Multidimensional,
    /// An array whose elements are required has a NULL.
    NullElement,
    /// The value was not sent because it is unchanged, and its type has no placeholder.
    NoPlaceholder,
}

/// Parses a number with Rust's parser, which accepts PostgreSQL's integers and floats.
pub(crate) fn parse_number<T: std::str::FromStr>(text: &[u8]) -> Result<T, ValueProblem> {
    let text = std::str::from_utf8(text).ok();
    text.and_then(|text| text.parse().ok())
        .ok_or(ValueProblem::Malformed)
}

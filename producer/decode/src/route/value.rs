//! Hashes of column values: the lane of a routing value, and a hash that equal values share.

use xxhash_rust::xxh3::xxh3_64;

/// Integers below this are routed by their remainder alone.
const SMALL_INTEGERS: u64 = 256;

/// The lane of a value in PostgreSQL's text format. This function is part of the topic format.
///
/// Each aligned block of `lanes` integers covers every lane, so consecutive ids spread evenly.
/// Blocks are rotated by a hash, so ids with a stride spread too.
pub fn lane_of_value(text: &[u8], lanes: u32) -> u32 {
    let lanes = u64::from(lanes.max(1));
    let integer = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let position: u64 = match integer {
        Some(small @ ..SMALL_INTEGERS) => small,
        Some(large) => large % lanes + xxh3_64(&u64::to_le_bytes(large / lanes)) % lanes,
        None => xxh3_64(text),
    };
    (position % lanes) as u32
}

/// How the text of two equal values can differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextEquality {
    /// Not at all.
    Exact,
    /// In the zeros after the decimal point.
    Numeric,
    /// In the sign of zero.
    Float,
    /// In trailing spaces.
    Padded,
    /// In case.
    Folded,
    /// In unknown ways, so the column cannot be part of a key.
    Opaque,
}

impl TextEquality {
    /// The equality of a type, given with its schema.
    pub(super) fn of(type_name: &str) -> Self {
        match type_name.strip_prefix("pg_catalog.") {
            Some(
                "bool" | "int2" | "int4" | "int8" | "oid" | "text" | "varchar" | "name" | "char"
                | "bytea" | "uuid" | "date" | "time" | "timestamp" | "timestamptz" | "inet"
                | "cidr" | "macaddr" | "macaddr8" | "bit" | "varbit" | "money" | "pg_lsn",
            ) => Self::Exact,
            Some("numeric") => Self::Numeric,
            Some("float4" | "float8") => Self::Float,
            Some("bpchar") => Self::Padded,
            None if type_name.ends_with(".citext") => Self::Folded,
            _ => Self::Opaque,
        }
    }

    /// A hash that equal values share.
    pub(super) fn hash(self, text: &[u8]) -> u64 {
        match self {
            Self::Numeric if text.contains(&b'.') => xxh3_64(trim(trim(text, b'0'), b'.')),
            Self::Float if text == b"-0" => xxh3_64(b"0"),
            Self::Padded => xxh3_64(trim(text, b' ')),
            // Folding depends on the locale outside ASCII, and can produce "i" and "k" from there.
            Self::Folded => {
                let lower = text.iter().map(u8::to_ascii_lowercase);
                let stable = lower.filter(|byte| byte.is_ascii() && !b"ik".contains(byte));
                xxh3_64(&stable.collect::<Vec<u8>>())
            }
            _ => xxh3_64(text),
        }
    }
}

fn trim(mut text: &[u8], byte: u8) -> &[u8] {
    while let Some(shorter) = text.strip_suffix(&[byte]) {
        text = shorter;
    }
    text
}

//! Writes a key's column as the field that it had under an earlier type or setting.
//!
//! Invariants: a value that existed before the change gets the bytes that it had, and two values
//! never get the same bytes. Whether a field holds a value depends on the value alone, so that no
//! later change moves a key to another schema.

use serde::{Deserialize, Serialize};
use walbraid_schemas::Value;

use crate::convert::{ScratchBuffers, write_text, write_value};
use crate::field_type::time::TimeUnit;
use crate::field_type::{FieldType, unpack_numeric};
use crate::schema::parsed::ParsedType;
use crate::settings::DecimalMode;
use crate::writer::{RowPart, ValueWriter, push_integer};

/// The properties of a column that shape its values, whether or not its schema shows them.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct ColumnType {
    pub(crate) name: String,
    pub(crate) modifier: Option<i32>,
    pub(crate) is_enum: bool,
    /// Whether the column is in `export.text_columns`.
    pub(crate) is_text: bool,
    /// Identifies its hash function and salt, or the encoding of its bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encoding: Option<String>,
}

/// A group of types between which PostgreSQL's casts keep the value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TypeFamily {
    /// With this many bits, including the sign.
    Integer(u32),
    Numeric,
    Text,
    Uuid,
    Date,
    Time,
    Timestamp,
    ZonedTimestamp,
    Other,
}

impl ColumnType {
    fn find_family(&self) -> TypeFamily {
        match self.name.strip_prefix("pg_catalog.") {
            Some("int2") => TypeFamily::Integer(16),
            Some("int4") => TypeFamily::Integer(32),
            Some("oid") => TypeFamily::Integer(33),
            Some("int8") => TypeFamily::Integer(64),
            Some("numeric") => TypeFamily::Numeric,
            Some("text" | "varchar" | "name") => TypeFamily::Text,
            Some("uuid") => TypeFamily::Uuid,
            Some("date") => TypeFamily::Date,
            Some("time") => TypeFamily::Time,
            Some("timestamp") => TypeFamily::Timestamp,
            Some("timestamptz") => TypeFamily::ZonedTimestamp,
            None if self.is_enum || self.name.ends_with(".citext") => TypeFamily::Text,
            _ => TypeFamily::Other,
        }
    }
}

/// The values that a field holds, where its conversion would accept more.
#[derive(Clone, Copy, Debug)]
enum ValueLimit {
    None,
    /// A whole number of this many bits. In a string, it must be in PostgreSQL's text form.
    Integer {
        bits: u32,
        is_numeric: bool,
    },
    /// A number with at most this many digits before the point.
    WholeDigits(i32),
    /// A UUID in PostgreSQL's text form.
    Uuid,
}

/// The way from a column's values to a field of an earlier schema.
#[derive(Debug)]
pub(crate) struct KeyConversion {
    field_type: FieldType,
    limit: ValueLimit,
    /// Whether the field holds every value that the column's own field would.
    pub(crate) is_total: bool,
}

impl KeyConversion {
    /// The conversion of a column whose field is as it was.
    pub(crate) fn unchanged(field_type: &FieldType) -> Self {
        Self::new(field_type.clone(), ValueLimit::None, true)
    }

    fn new(field_type: FieldType, limit: ValueLimit, is_total: bool) -> Self {
        Self {
            field_type,
            limit,
            is_total,
        }
    }

    /// Returns `None` if existing keys cannot keep their bytes. `was` is not known for a schema
    /// from the topic.
    pub(crate) fn choose(
        (old, was): (&ParsedType, Option<&ColumnType>),
        (new, is): (&ParsedType, &ColumnType),
    ) -> Option<Self> {
        use TypeFamily::{Date, Integer, Numeric, Text, Time, Timestamp, Uuid, ZonedTimestamp};
        let family = is.find_family();
        let name = old.logical_name.as_deref().unwrap_or_default();
        let name = name.rsplit('.').next().unwrap_or(name);
        let unlimited = |field_type, is_total| Self::new(field_type, ValueLimit::None, is_total);
        let (unit, holds_unit) = if name.starts_with("Micro") {
            (TimeUnit::Microsecond, !is.is_text)
        } else {
            (TimeUnit::Millisecond, old == new)
        };
        Some(match (old.base.as_str(), name, family) {
            (base @ ("int16" | "int32" | "int64"), "", Integer(_) | Numeric | Text) => {
                let (bits, is_numeric) = (base[3..].parse().ok()?, family == Numeric);
                let is_total = matches!(family, Integer(own) if own <= bits);
                let limit = ValueLimit::Integer { bits, is_numeric };
                Self::new(FieldType::Int, limit, is_total)
            }
            ("bytes", "Decimal", Integer(_) | Numeric) => {
                let (scale, precision) = old.decimal?;
                let digits = precision? - scale;
                let is_total = matches!(new.decimal, Some((own_scale, Some(own_precision)))
                    if own_scale <= scale && own_precision - own_scale <= digits);
                let field_type = FieldType::Numeric(DecimalMode::Precise, Some(scale));
                Self::new(field_type, ValueLimit::WholeDigits(digits), is_total)
            }
            ("struct", "VariableScaleDecimal", Integer(_) | Numeric) => {
                let is_total = family != Numeric || new.logical_name.is_some();
                unlimited(FieldType::Numeric(DecimalMode::Precise, None), is_total)
            }
            ("string", "" | "Enum", _) => Self::choose_for_string(was, is)?,
            ("string", "Uuid", Uuid) => unlimited(FieldType::Text, true),
            ("string", "Uuid", Text) => Self::new(FieldType::Text, ValueLimit::Uuid, false),
            ("string", "ZonedTimestamp", ZonedTimestamp) => {
                let digits = was?.modifier.map_or(6, |digits| digits.clamp(0, 6) as u8);
                unlimited(FieldType::ZonedTimestamp(digits), true)
            }
            (_, "Timestamp" | "MicroTimestamp", Timestamp) => {
                unlimited(FieldType::Timestamp(unit), holds_unit)
            }
            (_, "Time" | "MicroTime", Time) => unlimited(FieldType::Time(unit), holds_unit),
            (_, "Date", Date) => unlimited(FieldType::Date, !is.is_text),
            _ => return None,
        })
    }

    /// Writes integers and UUIDs as the text that a plain string field had. A text that was not in
    /// PostgreSQL's form, such as `007`, does not keep its bytes.
    pub(crate) fn choose_text(
        (old, was): (&ParsedType, Option<&ColumnType>),
        is: &ColumnType,
    ) -> Option<Self> {
        let had_text = old.base == "string"
            && old.logical_name.is_none()
            && was.is_none_or(|was| was.find_family() == TypeFamily::Text);
        (had_text && matches!(is.find_family(), TypeFamily::Integer(_) | TypeFamily::Uuid))
            .then(|| Self::unchanged(&FieldType::Text))
    }

    fn choose_for_string(was: Option<&ColumnType>, is: &ColumnType) -> Option<Self> {
        use TypeFamily::{Integer, Numeric, Text};
        let is_same = was.is_some_and(|was| (&was.name, was.modifier) == (&is.name, is.modifier));
        let family = is.find_family();
        match (was.map_or(Text, ColumnType::find_family), was) {
            (Numeric, Some(was)) if !was.is_text => {
                let scale = unpack_numeric(was.modifier).map(|(_, scale)| scale);
                let field_type = FieldType::Numeric(DecimalMode::String, scale);
                (is_same || scale.is_some() && matches!(family, Numeric | Integer(_)))
                    .then(|| Self::new(field_type, ValueLimit::None, is_same))
            }
            (before, _) => {
                let keeps_text = matches!(
                    (before, family),
                    (Text, Text) | (Integer(_), Integer(_) | Text)
                );
                (is_same || keeps_text).then(|| Self::unchanged(&FieldType::Text))
            }
        }
    }

    /// Writes a value that is not NULL. After `None`, the writer can hold a part of it.
    pub(crate) fn write_value(
        &self,
        value: Value<'_>,
        writer: &mut ValueWriter<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Option<()> {
        match (self.limit, value) {
            (ValueLimit::Integer { bits, is_numeric }, _) => {
                let number = match value {
                    Value::Int(number) => number,
                    Value::Text(text) => parse_integer(text, is_numeric)?,
                    _ => return None,
                };
                matches!(number >> (bits - 1), 0 | -1).then(|| writer.write_int(number))
            }
            (_, Value::Int(number)) if matches!(self.field_type, FieldType::Numeric(..)) => {
                let mut text = Vec::new();
                push_integer(&mut text, number);
                self.limit.holds(&text).then_some(())?;
                write_text(&self.field_type, &text, writer, scratch).ok()
            }
            (limit, Value::Text(text)) if !limit.holds(text.as_bytes()) => None,
            _ => write_value(&self.field_type, RowPart::Key, value, writer, scratch).ok(),
        }
    }
}

impl ValueLimit {
    fn holds(self, text: &[u8]) -> bool {
        match self {
            Self::None | Self::Integer { .. } => true,
            Self::WholeDigits(limit) => {
                // A scale above the precision requires zeros after the point.
                let point = text.iter().take_while(|byte| **byte != b'.').count() as i64;
                let first = text.iter().position(|byte| matches!(byte, b'1'..=b'9'));
                first.is_none_or(|first| {
                    let first = first as i64;
                    point - first + i64::from(first > point) <= limit.into()
                })
            }
            Self::Uuid => {
                let is_valid = |(index, byte): (usize, &u8)| match index {
                    8 | 13 | 18 | 23 => *byte == b'-',
                    _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
                };
                text.len() == 36 && text.iter().enumerate().all(is_valid)
            }
        }
    }
}

/// The `numeric` 7.0 is the integer 7. The strings `7.0` and `07` are other keys than `7`.
fn parse_integer(text: &str, is_numeric: bool) -> Option<i64> {
    let whole = match text.split_once('.') {
        Some((whole, zeros)) if is_numeric && zeros.bytes().all(|digit| digit == b'0') => whole,
        _ => text,
    };
    let number: i64 = whole.parse().ok()?;
    (number.to_string() == whole).then_some(number)
}

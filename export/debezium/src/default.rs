//! The default of a field's schema, and the value of a required field that an old key lacks.
//!
//! Nothing is evaluated. Like Debezium, this takes the first literal of a default expression, and a
//! fixed value for a function call. Both end up in the schema, and so in the bytes of a key.

use walbraid_schemas::table::facts::ColumnFacts;

use crate::field_type::FieldType;

/// The default in PostgreSQL's text form. It counts only if the field can hold it.
pub(crate) fn find_default(facts: &ColumnFacts) -> Option<String> {
    let expression = facts.default.as_deref()?;
    if facts.column_type.domain.is_some() || expression.starts_with("NULL::") {
        return None;
    }
    if facts.column_type.labels.is_some() {
        return expression
            .starts_with('\'')
            .then(|| find_literal(expression))?;
    }
    let type_name = facts.column_type.name.strip_prefix("pg_catalog.")?;
    let for_function = match type_name {
        "bool" => "false",
        "int2" | "int4" | "int8" | "bit" | "varbit" => "0",
        "numeric" | "float4" | "float8" => "0.0",
        "text" | "varchar" | "bpchar" | "xml" => "",
        "json" | "jsonb" => "{}",
        "uuid" => "00000000-0000-0000-0000-000000000000",
        "date" => "1970-01-01",
        "time" | "interval" => "00:00:00",
        "timestamp" => "1970-01-01 00:00:00",
        "timestamptz" => "1970-01-01 00:00:00+00",
        _ => return None,
    };
    let text = if is_function_call(expression) {
        for_function.to_owned()
    } else {
        find_literal(expression).unwrap_or_else(|| expression.to_owned())
    };
    let is_valid = match type_name {
        "bool" => {
            return Some(
                if text.eq_ignore_ascii_case("true") {
                    "t"
                } else {
                    "f"
                }
                .to_owned(),
            );
        }
        "int2" => text.parse::<i16>().is_ok(),
        "int4" => text.parse::<i32>().is_ok(),
        "float4" => text.parse().is_ok_and(f32::is_finite),
        "float8" | "numeric" => text.parse().is_ok_and(f64::is_finite),
        "timestamp" | "timestamptz" => !text.ends_with("infinity"),
        _ => true,
    };
    is_valid.then_some(text)
}

fn is_function_call(expression: &str) -> bool {
    let keywords = [
        "CURRENT_TIMESTAMP",
        "CURRENT_TIME",
        "CURRENT_DATE",
        "LOCALTIME",
        "LOCALTIMESTAMP",
    ];
    let is_name = |name: &str| {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.');
        !name.is_empty() && name.chars().all(is_legal)
    };
    let inner = expression.strip_prefix('(').unwrap_or(expression);
    keywords.contains(&expression) || inner.split_once('(').is_some_and(|(name, _)| is_name(name))
}

/// The content of the first quoted literal.
fn find_literal(expression: &str) -> Option<String> {
    let (_, mut rest) = expression.split_once('\'')?;
    let mut literal = String::new();
    loop {
        let (part, after) = rest.split_once('\'')?;
        literal.push_str(part);
        let Some(after) = after.strip_prefix('\'') else {
            return Some(literal);
        };
        literal.push('\'');
        rest = after;
    }
}

/// The type's zero or empty value, as a conversion and its input.
pub(crate) fn choose_zero(field_type: &FieldType) -> (&FieldType, &'static str) {
    let text = match field_type {
        FieldType::Text | FieldType::TextBytes(_) | FieldType::Bits | FieldType::Hstore => "",
        FieldType::Bool
        | FieldType::Bit
        | FieldType::Int
        | FieldType::Float
        | FieldType::Double
        | FieldType::Numeric(..)
        | FieldType::Money(_) => "0",
        FieldType::Bytea(_) => "\\x",
        FieldType::Date | FieldType::IsoDate => "1970-01-01",
        FieldType::Time(_) | FieldType::IsoTime | FieldType::Interval | FieldType::IsoInterval => {
            "00:00:00"
        }
        FieldType::Timestamp(_) | FieldType::IsoTimestamp => "1970-01-01 00:00:00",
        FieldType::ZonedTime => "00:00:00+00",
        FieldType::ZonedTimestamp(_) => return (&FieldType::Text, "1970-01-01T00:00:00Z"),
        FieldType::Point => "(0,0)",
        // An empty geometry collection.
        FieldType::Geometry => "010700000000000000",
        FieldType::Vector(_) => "[]",
        FieldType::Array(_) => "{}",
    };
    (field_type, text)
}

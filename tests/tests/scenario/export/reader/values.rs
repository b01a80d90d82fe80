//! Gives a value the same text, whether it comes from an event or from a query.
//!
//! Covered are booleans, numbers, strings, enums, `uuid`, JSON, `date`, `timestamptz`, and arrays
//! of integers and strings. A column of another type shows as a difference.

use std::collections::HashMap;

use serde_json::Value;

/// An event's row, by field name.
pub(super) type FieldValues = HashMap<String, Option<String>>;

/// Decodes the rows of events, and caches what it needs of their schemas.
#[derive(Default)]
pub(super) struct RowDecoder {
    layouts: HashMap<String, RowLayout>,
}

struct RowLayout {
    is_json: bool,
    /// The scale of each decimal field that has a fixed one.
    scales: HashMap<String, usize>,
}

impl RowDecoder {
    /// `row` is an event's `before` or `after`, and `schema` the text of that event's schema.
    pub(super) fn decode(&mut self, schema: &str, row: &Value) -> Option<FieldValues> {
        let row = row.as_object()?;
        if !self.layouts.contains_key(schema) {
            let layout = RowLayout::parse(&schema.parse().unwrap());
            self.layouts.insert(schema.to_owned(), layout);
        }
        let layout = &self.layouts[schema];
        let fields = row.iter();
        let fields = fields.map(|(name, value)| (name.clone(), layout.decode_field(name, value)));
        Some(fields.collect())
    }
}

impl RowLayout {
    fn parse(envelope: &Value) -> Self {
        let (before, is_json) = (&envelope["fields"][0], envelope["type"] == "struct");
        let row = if is_json { before } else { &before["type"][1] };
        let find_scale = |field: &Value| {
            let kind = &field["type"];
            let parameters = [kind, &kind[0], &kind[1]].map(|one| &one["connect.parameters"]);
            let mut parameters = parameters.into_iter().chain([&field["parameters"]]);
            let scale = parameters.find_map(|one| one["scale"].as_str())?;
            let name = field[if is_json { "field" } else { "name" }].as_str()?;
            Some((name.to_owned(), scale.parse().unwrap()))
        };
        let fields = row["fields"].as_array().unwrap();
        Self {
            is_json,
            scales: fields.iter().filter_map(find_scale).collect(),
        }
    }

    fn decode_field(&self, name: &str, value: &Value) -> Option<String> {
        let (digits, scale) = match (self.scales.get(name), value["scale"].as_u64()) {
            (Some(scale), _) => (value.as_str()?, *scale),
            (None, Some(scale)) => (value["value"].as_str()?, scale as usize),
            (None, None) => return normalize(value),
        };
        let number = self.decode_integer(digits);
        let sign = if number < 0 { "-" } else { "" };
        let digits = format!("{:01$}", number.abs(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let text = format!("{sign}{whole}.{}", fraction.trim_end_matches('0'));
        Some(text.trim_end_matches('.').to_owned())
    }

    /// Reads a two's complement number: base64 in JSON, and one character for each byte in Avro.
    fn decode_integer(&self, text: &str) -> i128 {
        const BASE64: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let (digits, width) = if self.is_json {
            let digits = text.chars().filter_map(|one| BASE64.find(one));
            (Vec::from_iter(digits), 6)
        } else {
            (Vec::from_iter(text.chars().map(|one| one as usize)), 8)
        };
        let bits = digits.len() * width;
        let append = |number: i128, digit: &usize| number << width | *digit as i128;
        digits.iter().fold(0, append) << (128 - bits) >> (128 - bits / 8 * 8)
    }
}

/// An SQL expression that gives `value` of type `kind` in JSON, as an event has it.
pub(super) fn project_column(value: &str, kind: &str) -> String {
    let value = match kind {
        "numeric" => format!("trim_scale({value})::text"),
        "json" | "jsonb" => format!("{value}::text"),
        "date" => format!("{value} - date '1970-01-01'"),
        "timestamp with time zone" => {
            format!(r#"to_char({value} AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#)
        }
        _ => value.to_owned(),
    };
    format!("to_json({value})")
}

pub(super) fn normalize(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        // serde_json does not parse the last bit of a double exactly.
        Value::Number(number) if number.is_f64() => Some((number.as_f64()? as f32).to_string()),
        other => Some(other.to_string()),
    }
}

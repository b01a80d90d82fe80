//! Reads the fields of a key or a row back from the text of a schema, in either format.
//!
//! The text may be Debezium's. Only the members that shape a value's bytes or meaning are kept.

use serde_json::Value as Json;

use super::{DECIMAL, PRECISION};
use crate::writer::ValuePresence;

/// A field of a schema's text.
#[derive(Clone, Debug)]
pub(crate) struct ParsedField {
    pub(crate) name: String,
    pub(crate) field_type: ParsedType,
    pub(crate) presence: ValuePresence,
    pub(crate) default: Option<Json>,
    /// An enum's labels, separated by commas.
    pub(crate) labels: Option<String>,
    /// Whether its values are hashes or asterisks.
    pub(crate) is_masked: bool,
}

/// A field's type. Equal types give equal bytes for a value of Kafka Connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ParsedType {
    /// The type's name in `JsonConverter`'s schemas.
    pub(crate) base: String,
    /// The name of its logical type or struct.
    pub(crate) logical_name: Option<String>,
    /// A decimal's scale and precision.
    pub(crate) decimal: Option<(i32, Option<i32>)>,
    pub(crate) items: Option<Box<(ParsedType, ValuePresence)>>,
}

/// The fields of a key, of a flattened row, or of the rows in an Avro envelope.
pub(crate) fn parse_fields(text: &str) -> Option<Vec<ParsedField>> {
    let schema: Json = serde_json::from_str(text).ok()?;
    let is_avro = schema["type"] == "record";
    let record = if schema["name"] == "Envelope" {
        &schema["fields"][0]["type"][1]
    } else {
        &schema
    };
    let parse_field = |field: &Json| {
        let (name, schema) = if is_avro {
            (&field["name"], &field["type"])
        } else {
            (&field["field"], field)
        };
        Some(ParsedField {
            name: name.as_str()?.to_owned(),
            default: field.get("default").filter(|one| !one.is_null()).cloned(),
            ..parse_unnamed(schema, is_avro)?
        })
    };
    record["fields"]
        .as_array()?
        .iter()
        .map(parse_field)
        .collect()
}

/// The schema of a key or value that is one column, as a field without a name.
pub(crate) fn parse_scalar(text: &str, is_avro: bool) -> Option<ParsedField> {
    parse_unnamed(&serde_json::from_str(text).ok()?, is_avro)
}

fn parse_unnamed(schema: &Json, is_avro: bool) -> Option<ParsedField> {
    let (schema, presence) = split_presence(schema)?;
    Some(ParsedField {
        name: String::new(),
        field_type: parse_type(schema, is_avro)?,
        presence,
        default: None,
        labels: read_parameter(schema, "allowed").map(str::to_owned),
        is_masked: read_parameter(schema, "masked").is_some(),
    })
}

fn split_presence(schema: &Json) -> Option<(&Json, ValuePresence)> {
    match schema.as_array().map(Vec::as_slice) {
        Some([null, schema]) if null == "null" => Some((schema, ValuePresence::Optional)),
        Some([schema, null]) if null == "null" => {
            Some((schema, ValuePresence::OptionalWithDefault))
        }
        Some(_) => None,
        None if schema["optional"] == true => Some((schema, ValuePresence::Optional)),
        None => Some((schema, ValuePresence::Required)),
    }
}

fn read_parameter<'s>(schema: &'s Json, name: &str) -> Option<&'s str> {
    let parameters = schema.get("connect.parameters");
    parameters.unwrap_or(&schema["parameters"])[name].as_str()
}

fn parse_type(schema: &Json, is_avro: bool) -> Option<ParsedType> {
    let type_name = schema.as_str().or(schema["type"].as_str())?;
    let name = schema[if is_avro { "connect.name" } else { "name" }].as_str();
    let (base, name) = match type_name {
        "int" if schema["connect.type"] == "int16" => ("int16", name),
        "int" => ("int32", name),
        "long" => ("int64", name),
        "record" => ("struct", name),
        // A reference to a record that an earlier field defines.
        _ if type_name.contains('.') => ("struct", Some(type_name)),
        _ => (type_name, name),
    };
    let read_number = |parameter| read_parameter(schema, parameter)?.parse().ok();
    let items = match schema.get("items") {
        Some(items) => {
            let (items, presence) = split_presence(items)?;
            Some(Box::new((parse_type(items, is_avro)?, presence)))
        }
        None => None,
    };
    let scale = read_number("scale").filter(|_| name == Some(DECIMAL));
    Some(ParsedType {
        base: base.to_owned(),
        logical_name: name.map(str::to_owned),
        decimal: scale.map(|scale| (scale, read_number(PRECISION))),
        items,
    })
}

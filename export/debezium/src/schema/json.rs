//! A Connect schema as the `schema` member that Kafka's `JsonConverter` writes.

use super::{ConnectSchema, ConnectType};
use crate::writer::ValueWriter;

/// Writes `schema`, with the name of its `field` if it belongs to a struct.
pub(super) fn write_schema(
    schema: &ConnectSchema,
    field: Option<&str>,
    writer: &mut ValueWriter<'_>,
) {
    let type_name = match schema.base {
        ConnectType::Boolean => "boolean",
        ConnectType::Int16 => "int16",
        ConnectType::Int32 => "int32",
        ConnectType::Int64 => "int64",
        ConnectType::Float => "float",
        ConnectType::Double => "double",
        ConnectType::String => "string",
        ConnectType::Bytes => "bytes",
        ConnectType::Array(_) => "array",
        ConnectType::Struct(_) => "struct",
    };
    writer.begin_struct();
    writer
        .begin_field("type")
        .write_string(type_name.as_bytes());
    match &schema.base {
        ConnectType::Array(items) => write_schema(items, None, writer.begin_field("items")),
        ConnectType::Struct(fields) => {
            let mut array = writer.begin_field("fields").begin_array();
            for (name, field) in fields {
                write_schema(field, Some(name), writer.begin_item(&mut array));
            }
            writer.end_array(array);
        }
        _ => {}
    }
    writer
        .begin_field("optional")
        .write_bool(schema.is_optional);
    if let Some(name) = &schema.name {
        writer.begin_field("name").write_string(name.as_bytes());
    }
    if let Some(version) = schema.version {
        writer.begin_field("version").write_int(version);
    }
    if let Some(doc) = schema.doc {
        writer.begin_field("doc").write_string(doc.as_bytes());
    }
    if !schema.parameters.is_empty() {
        schema.write_parameters(writer.begin_field("parameters"));
    }
    if let Some(default) = &schema.default {
        writer.begin_field("default").out.extend_from_slice(default);
    }
    if let Some(field) = field {
        writer.begin_field("field").write_string(field.as_bytes());
    }
    writer.end_struct();
}

//! A Connect schema as the Avro schema that Confluent's `AvroConverter` registers for it.

use super::{ConnectSchema, ConnectType, DECIMAL, PRECISION};
use crate::writer::{ValuePresence, ValueWriter};

/// The precision that the converter gives to a decimal without one.
const DEFAULT_PRECISION_DIGITS: i64 = 64;

pub(super) fn write_schema(schema: &ConnectSchema, writer: &mut ValueWriter<'_>) {
    AvroSchemaWriter {
        writer,
        defined: Vec::new(),
    }
    .write_union(schema, "");
}

struct AvroSchemaWriter<'a, 'w, 's> {
    writer: &'a mut ValueWriter<'w>,
    /// The records written so far. Avro defines a record once, and then refers to it by name.
    defined: Vec<&'s str>,
}

impl<'s> AvroSchemaWriter<'_, '_, 's> {
    /// `outer` is the namespace of the enclosing record.
    fn write_union(&mut self, schema: &'s ConnectSchema, outer: &str) {
        let (before, after) = match schema.presence() {
            ValuePresence::Required => ("", ""),
            ValuePresence::Optional => (r#"["null","#, "]"),
            ValuePresence::OptionalWithDefault => ("[", r#","null"]"#),
        };
        self.writer.out.extend_from_slice(before.as_bytes());
        self.write_type(schema, outer);
        self.writer.out.extend_from_slice(after.as_bytes());
    }

    fn write_type(&mut self, schema: &'s ConnectSchema, outer: &str) {
        let full_name = schema.name.as_deref().unwrap_or_default();
        let (namespace, name) = full_name.rsplit_once('.').unwrap_or(("", full_name));
        let (type_name, is_plain) = match schema.base {
            ConnectType::Boolean => ("boolean", true),
            ConnectType::Int16 => ("int", false),
            ConnectType::Int32 => ("int", true),
            ConnectType::Int64 => ("long", true),
            ConnectType::Float => ("float", true),
            ConnectType::Double => ("double", true),
            ConnectType::String => ("string", true),
            ConnectType::Bytes => ("bytes", true),
            ConnectType::Array(_) => ("array", false),
            ConnectType::Struct(_) => ("record", false),
        };
        let has_properties = schema.name.is_some() || !schema.parameters.is_empty();
        if is_plain && !has_properties && schema.default.is_none() {
            return self.writer.write_string(type_name.as_bytes());
        }
        if self.defined.contains(&full_name) {
            let reference = if namespace == outer { name } else { full_name };
            return self.writer.write_string(reference.as_bytes());
        }
        self.writer.begin_struct();
        self.write_member("type", type_name);
        match &schema.base {
            ConnectType::Array(items) => {
                self.writer.begin_field("items");
                self.write_union(items, outer);
            }
            ConnectType::Struct(fields) => {
                self.defined.push(full_name);
                self.write_member("name", name);
                if namespace != outer {
                    self.write_member("namespace", namespace);
                }
                self.write_fields(fields, namespace);
            }
            _ => {}
        }
        self.write_properties(schema);
        self.writer.end_struct();
    }

    fn write_fields(&mut self, fields: &'s [(String, ConnectSchema)], namespace: &str) {
        let mut array = self.writer.begin_field("fields").begin_array();
        for (name, field) in fields {
            self.writer.begin_item(&mut array).begin_struct();
            self.write_member("name", name);
            self.writer.begin_field("type");
            self.write_union(field, namespace);
            let null = field.is_optional.then_some(b"null".as_slice());
            if let Some(default) = field.default.as_deref().or(null) {
                self.writer
                    .begin_field("default")
                    .out
                    .extend_from_slice(default);
            }
            self.writer.end_struct();
        }
        self.writer.end_array(array);
    }

    /// Writes the members from which a reader restores the Connect schema.
    fn write_properties(&mut self, schema: &ConnectSchema) {
        let is_decimal = schema.name.as_deref() == Some(DECIMAL);
        if is_decimal {
            let find_number = |wanted| {
                let (_, value) = schema.parameters.iter().find(|(name, _)| *name == wanted)?;
                value.parse().ok()
            };
            let precision = find_number(PRECISION).unwrap_or(DEFAULT_PRECISION_DIGITS);
            self.writer
                .begin_field("scale")
                .write_int(find_number("scale").unwrap_or(0));
            self.writer.begin_field("precision").write_int(precision);
        }
        if let Some(doc) = schema.doc {
            self.write_member("connect.doc", doc);
        }
        if let Some(version) = schema.version {
            self.writer
                .begin_field("connect.version")
                .write_int(version);
        }
        if !schema.parameters.is_empty() {
            schema.write_parameters(self.writer.begin_field("connect.parameters"));
        }
        if let Some(default) = &schema.default {
            self.writer
                .begin_field("connect.default")
                .out
                .extend_from_slice(default);
        }
        if let Some(name) = &schema.name {
            self.write_member("connect.name", name);
        }
        if matches!(schema.base, ConnectType::Int16) {
            self.write_member("connect.type", "int16");
        }
        let name = schema.name.as_deref().unwrap_or_default();
        let logical_type = match name.strip_prefix("org.apache.kafka.connect.data.") {
            Some("Decimal") => "decimal",
            Some("Date") => "date",
            Some("Time") => "time-millis",
            Some("Timestamp") => "timestamp-millis",
            _ => return,
        };
        self.write_member("logicalType", logical_type);
    }

    fn write_member(&mut self, name: &str, value: &str) {
        self.writer.begin_field(name).write_string(value.as_bytes());
    }
}

//! Writes a JSON value as Kafka Connect data, with a schema that is inferred from it.
//!
//! As in Debezium, every field is optional, and members that are null or an empty array get none.

use std::collections::HashMap;

use super::RecordPart;
use crate::names::field_name;
use crate::parse::json::{JsonKind, JsonNode};
use crate::schema::{ConnectSchema, ConnectType, RecordFrame};
use crate::settings::{EventFormat, EventSettings};
use crate::writer::ValuePresence::Optional;
use crate::writer::ValueWriter;

/// The most values that a record may have, including the nulls that fill its structs.
const VALUES_MAX: usize = 1_000_000;

/// The type that holds all values seen so far.
#[derive(Debug, Default)]
enum InferredType<'a> {
    /// There was only null.
    #[default]
    Unknown,
    Bool,
    Int32,
    Int64,
    Double,
    String,
    Array(Box<Self>),
    Struct(InferredStruct<'a>),
}

#[derive(Debug, Default)]
struct InferredStruct<'a> {
    /// Each member's name, its field's name and its type, in the order of their first use.
    fields: Vec<(&'a str, String, InferredType<'a>)>,
    /// The index of each field, by its name.
    indexes: HashMap<String, usize>,
}

/// Returns `None` if no schema holds the value. A struct gets `name`.
pub(super) fn expand_json(
    node: &JsonNode<'_>,
    name: &str,
    settings: &EventSettings,
) -> Option<RecordPart> {
    let mut inferred = InferredType::Unknown;
    inferred.widen(node, settings)?;
    let mut schema = inferred.build_schema(&field_name(settings, name))?;
    // In Avro, a struct at the top is a record, unless `RecordPart::needs_union` says otherwise.
    schema.is_optional =
        settings.format != EventFormat::Avro || !matches!(inferred, InferredType::Struct(_));
    let mut budget = VALUES_MAX;
    let frame = RecordFrame::new(&schema, settings.into());
    let write = |writer: &mut ValueWriter<'_>| {
        let writer = writer.mark_present(schema.presence());
        inferred.write_value(node, writer, &mut budget).ok_or(())
    };
    RecordPart::encode(&frame, write).ok()
}

/// An optional string.
pub(super) fn encode_text(text: &str, settings: &EventSettings) -> RecordPart {
    let frame = RecordFrame::new(&ConnectType::String.optional(), settings.into());
    let Ok(part) = RecordPart::encode::<!>(&frame, |writer| {
        writer.mark_present(Optional).write_string(text.as_bytes());
        Ok(())
    });
    part
}

fn is_empty(node: &JsonNode<'_>) -> bool {
    match &node.kind {
        JsonKind::Null => true,
        JsonKind::Array(items) => items.is_empty(),
        _ => false,
    }
}

impl<'a> InferredType<'a> {
    fn of_number(text: &str) -> Option<Self> {
        match text.parse::<i64>() {
            Ok(number) if i32::try_from(number).is_ok() => Some(Self::Int32),
            Ok(_) => Some(Self::Int64),
            // A longer integer would lose digits.
            Err(_) => (text.contains(['.', 'e', 'E']) && text.parse().is_ok_and(f64::is_finite))
                .then_some(Self::Double),
        }
    }

    /// Makes it hold one more value, or returns `None` if it cannot.
    fn widen(&mut self, node: &'a JsonNode<'_>, settings: &EventSettings) -> Option<()> {
        let own = match &node.kind {
            JsonKind::Null => return Some(()),
            JsonKind::Bool(_) => Self::Bool,
            JsonKind::Number => Self::of_number(node.text)?,
            JsonKind::String(_) => Self::String,
            JsonKind::Array(_) => Self::Array(Box::default()),
            JsonKind::Object(_) => Self::Struct(InferredStruct::default()),
        };
        match (&*self, &own) {
            (Self::Unknown, _) | (Self::Int32, Self::Int64 | Self::Double) => *self = own,
            (Self::Int64 | Self::Double, Self::Int32) => {}
            (was, is) if std::mem::discriminant(was) == std::mem::discriminant(is) => {}
            _ => return None,
        }
        match (self, &node.kind) {
            (Self::Array(element), JsonKind::Array(items)) => items
                .iter()
                .try_for_each(|item| element.widen(item, settings)),
            (Self::Struct(own), JsonKind::Object(members)) => {
                let mut members = members.iter().filter(|(_, value)| !is_empty(value));
                members.try_for_each(|(name, value)| {
                    own.add_field(name, settings)?.widen(value, settings)
                })
            }
            _ => Some(()),
        }
    }

    fn build_schema(&self, name: &str) -> Option<ConnectSchema> {
        let base = match self {
            Self::Unknown => return None,
            Self::Bool => ConnectType::Boolean,
            Self::Int32 => ConnectType::Int32,
            Self::Int64 => ConnectType::Int64,
            Self::Double => ConnectType::Double,
            Self::String => ConnectType::String,
            Self::Array(element) => ConnectType::Array(Box::new(element.build_schema(name)?)),
            Self::Struct(own) => {
                let fields = own.fields.iter().map(|(_, field, inferred)| {
                    Some((
                        field.clone(),
                        inferred.build_schema(&format!("{name}.{field}"))?,
                    ))
                });
                let base = ConnectType::Struct(fields.collect::<Option<_>>()?);
                return Some(ConnectSchema {
                    name: Some(name.to_owned()),
                    ..base.optional()
                });
            }
        };
        Some(base.optional())
    }

    fn write_node(
        &self,
        node: Option<&JsonNode<'_>>,
        writer: &mut ValueWriter<'_>,
        budget: &mut usize,
    ) -> Option<()> {
        *budget = budget.checked_sub(1)?;
        let Some(node) = node.filter(|node| !matches!(node.kind, JsonKind::Null)) else {
            writer.write_null(Optional);
            return Some(());
        };
        self.write_value(node, writer.mark_present(Optional), budget)
    }

    fn write_value(
        &self,
        node: &JsonNode<'_>,
        writer: &mut ValueWriter<'_>,
        budget: &mut usize,
    ) -> Option<()> {
        match (self, &node.kind) {
            (Self::Bool, JsonKind::Bool(value)) => writer.write_bool(*value),
            (Self::Int32 | Self::Int64, _) => writer.write_int(node.text.parse().ok()?),
            (Self::Double, _) => writer.write_double(node.text.parse().ok()?),
            (Self::String, JsonKind::String(text)) => writer.write_string(text.as_bytes()),
            (Self::Array(element), JsonKind::Array(items)) => {
                let mut array = writer.begin_array();
                for item in items {
                    element.write_node(Some(item), writer.begin_item(&mut array), budget)?;
                }
                writer.end_array(array);
            }
            (Self::Struct(own), JsonKind::Object(members)) => {
                let members = members.iter().map(|(name, value)| (&**name, value));
                let members = HashMap::<_, _>::from_iter(members);
                writer.begin_struct();
                for (name, field, inferred) in &own.fields {
                    let value = members.get(name).copied();
                    inferred.write_node(value, writer.begin_field(field), budget)?;
                }
                writer.end_struct();
            }
            _ => return None,
        }
        Some(())
    }
}

impl<'a> InferredStruct<'a> {
    /// The type of a member's field. `None` if another member has the same field name.
    fn add_field(
        &mut self,
        name: &'a str,
        settings: &EventSettings,
    ) -> Option<&mut InferredType<'a>> {
        let field = field_name(settings, name);
        let index = *self
            .indexes
            .entry(field.clone())
            .or_insert(self.fields.len());
        if index == self.fields.len() {
            self.fields.push((name, field, InferredType::Unknown));
        }
        let (own_name, _, inferred) = &mut self.fields[index];
        (*own_name == name).then_some(inferred)
    }
}

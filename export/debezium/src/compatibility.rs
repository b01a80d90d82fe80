//! Adapts Debezium's Avro schema of a table to the earlier versions of its subject.
//!
//! The registry alone decides what is compatible. After it has refused a schema, this module
//! proposes changes that keep every value, or finds the field that no such change can help. Both
//! follow from the registered versions, so a later schema keeps a field optional without any state.

use std::collections::BTreeMap;

use crate::schema::ConnectSchema;
use crate::schema::parsed::{ParsedField, ParsedType, parse_fields};
use crate::writer::ValuePresence::Required;

/// The ways in which a struct's required fields depart from Debezium's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldChanges(BTreeMap<String, FieldChange>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum FieldChange {
    Optional,
    /// The field keeps a default that its column has lost. It is given as JSON.
    Default(String),
}

impl FieldChanges {
    /// The changes with which a reader of `schema` can read the `earlier` versions.
    pub fn propose(schema: &str, earlier: &[&str]) -> Self {
        let versions = Vec::from_iter(earlier.iter().filter_map(|text| parse_fields(text)));
        let propose_change = |field: ParsedField| {
            let found = versions
                .iter()
                .filter_map(|one| find_field(one, &field.name));
            let found = Vec::from_iter(found);
            if found.iter().any(|one| one.presence != Required) {
                return Some((field.name, FieldChange::Optional));
            }
            if found.len() == versions.len() || field.default.is_some() {
                return None;
            }
            // Readers of a version in which the field is required could not read an optional one.
            let same_type = found
                .iter()
                .filter(|one| one.field_type == field.field_type);
            let default = same_type.rev().find_map(|one| one.default.as_ref());
            let change = default.map_or(FieldChange::Optional, |default| {
                FieldChange::Default(default.to_string())
            });
            Some((field.name, change))
        };
        let fields = parse_fields(schema).into_iter().flatten();
        let required = fields.filter(|field| field.presence == Required);
        Self(required.filter_map(propose_change).collect())
    }

    /// Whether the schema is Debezium's.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn change_field(&self, name: &str, schema: &mut ConnectSchema) {
        match self.0.get(name) {
            Some(FieldChange::Optional) => schema.is_optional = true,
            Some(FieldChange::Default(json)) => schema.default = Some(json.as_bytes().into()),
            None => {}
        }
    }
}

/// A field that makes a schema incompatible with an earlier version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldConflict {
    /// The field's name.
    pub field: String,
    /// The cause, as a sentence.
    pub detail: String,
}

impl FieldConflict {
    /// Finds a type that Avro cannot promote, or else a change that earlier readers cannot follow.
    /// `earlier` has the oldest version first.
    pub fn find(schema: &str, earlier: &[&str]) -> Option<Self> {
        let fields = parse_fields(schema)?;
        let versions = Vec::from_iter(earlier.iter().rev().filter_map(|text| parse_fields(text)));
        let find_with = |explain: fn(&ParsedField, Option<&ParsedField>) -> Option<String>| {
            versions.iter().flatten().find_map(|old| {
                let detail = explain(old, find_field(&fields, &old.name))?;
                let field = old.name.clone();
                Some(Self { field, detail })
            })
        };
        find_with(explain_backward).or_else(|| find_with(explain_forward))
    }
}

fn find_field<'f>(fields: &'f [ParsedField], name: &str) -> Option<&'f ParsedField> {
    fields.iter().find(|field| field.name == name)
}

fn explain_backward(old: &ParsedField, new: Option<&ParsedField>) -> Option<String> {
    let (old, new) = (&old.field_type, &new?.field_type);
    (!can_promote(old, new)).then(|| {
        let (old, new) = (describe_type(old), describe_type(new));
        format!("Its type changed from {old} to {new}, which Avro cannot promote.")
    })
}

fn explain_forward(old: &ParsedField, new: Option<&ParsedField>) -> Option<String> {
    let is_required = old.presence == Required;
    let cause = match new {
        None if is_required && old.default.is_none() => "was dropped, renamed or excluded",
        Some(new) if is_required && new.presence != Required => "can now be NULL",
        Some(new) if !can_promote(&new.field_type, &old.field_type) => "has a wider type",
        _ => return None,
    };
    Some(format!(
        "The column {cause}, so readers with an earlier schema could not read the new events."
    ))
}

/// Avro's rules of schema resolution.
fn can_promote(written: &ParsedType, read: &ParsedType) -> bool {
    if let (Some(written), Some(read)) = (&written.items, &read.items) {
        return (written.1 == Required || read.1 != Required) && can_promote(&written.0, &read.0);
    }
    match (written.base.as_str(), read.base.as_str()) {
        ("struct", "struct") => written.logical_name == read.logical_name,
        ("int16" | "int32", "int16" | "int32" | "int64")
        | ("int16" | "int32" | "int64", "float" | "double")
        | ("float", "double")
        | ("string" | "bytes", "string" | "bytes") => true,
        (written, read) => written == read,
    }
}

fn describe_type(field_type: &ParsedType) -> String {
    let base = &field_type.base;
    match (&field_type.items, &field_type.logical_name) {
        (Some(items), _) => format!("array of {}", describe_type(&items.0)),
        (None, Some(name)) => format!("{base} ({})", name.rsplit('.').next().unwrap_or(name)),
        (None, None) => base.clone(),
    }
}

//! The catalog query that describes objects, and the conversion of its rows.

use std::collections::BTreeMap;

use crate::object::{CatalogObject, ObjectId, ObjectKind};

/// Describes every object. `$1` is the lower major version of the two servers.
pub const ALL_OBJECTS: &str = include_str!("objects.sql");

/// Like [`ALL_OBJECTS`], for the objects whose OIDs are in `$2` and for their parts. It leaves out
/// the kinds that replicated DDL does not carry.
pub fn listed_objects() -> String {
    ALL_OBJECTS.replace("/*+", "").replace("+*/", "")
}

/// The map of an array in which names and values alternate. A NULL value is left out.
pub fn pair_values(values: &[Option<&str>]) -> BTreeMap<String, String> {
    let pair = |pair: &[Option<&str>]| Some((pair[0]?.to_owned(), pair[1]?.to_owned()));
    values.chunks_exact(2).filter_map(pair).collect()
}

impl CatalogObject {
    /// The object of a row of the query, unless this build does not know its kind.
    pub fn from_row(
        (kind, schema, name): (&str, &str, &str),
        facts: BTreeMap<String, String>,
        notes: BTreeMap<String, String>,
    ) -> Option<Self> {
        let mut object = Self::new(ObjectId::new(ObjectKind::named(kind)?, name), schema);
        (object.facts, object.notes) = (facts, notes);
        unquote_json(&mut object);
        Some(object)
    }
}

/// With `quote_all_identifiers`, older versions quote the type `json` and newer ones do not.
fn unquote_json(object: &mut CatalogObject) {
    let unquote = |text: &str, quoted: &str| {
        let mut pieces = text.split(quoted);
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for rest in pieces {
            // A key in a JSON literal, and a part of a qualified name, keep their quotes.
            let is_type = !result.ends_with(['.', '{']) && !rest.starts_with(['.', ':']);
            result.extend([if is_type { "json" } else { quoted }, rest]);
        }
        result
    };
    let is_routine = object.id.kind == ObjectKind::Routine;
    if is_routine || object.id.kind == ObjectKind::Other {
        object.id.name = unquote(&object.id.name, "\"json\"");
    }
    for (fact, value) in &mut object.facts {
        match fact.as_str() {
            "type" | "base type" | "signature" => *value = unquote(value, "\"json\""),
            "attributes" => *value = unquote(value, "\\\"json\\\""),
            "definition" if is_routine => {
                let (head, body) = value.split_at(value.find("\n LANGUAGE ").unwrap_or(0));
                *value = unquote(head, "\"json\"") + body;
            }
            _ => {}
        }
    }
}

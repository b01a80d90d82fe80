//! The structure of a column's type, with domains resolved to their base types.

use walbraid_schemas::table::Column;

/// The types whose values are the names of objects that a schema map renames.
const OBJECT_REFERENCES: [&str; 10] = [
    "regclass",
    "regcollation",
    "regconfig",
    "regdictionary",
    "regnamespace",
    "regoper",
    "regoperator",
    "regproc",
    "regprocedure",
    "regtype",
];

/// A type, down to the scalar values that it stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A scalar type of `pg_catalog`: its `typname` and its modifier, or -1.
    Builtin(String, i32),
    /// An array, with its element type.
    Array(Box<ValueType>),
    /// A range or multirange, with the type of its bounds.
    Range(Box<ValueType>),
    /// A composite type, with the types of its fields.
    Composite(Vec<ValueType>),
    /// An enum, an extension's type, or a type whose structure is unknown.
    Other,
}

impl ValueType {
    /// What the topic reveals about a column's type. PostgreSQL sends neither the modifier of a
    /// domain nor the structure of a user-defined type.
    pub fn published(column: &Column) -> Self {
        let name = column.type_name.strip_prefix("pg_catalog.");
        name.map_or(Self::Other, |name| {
            Self::builtin(name, column.type_modifier)
        })
    }

    /// The type of `pg_catalog` with that `typname`, which may be an array or a range.
    pub fn builtin(name: &str, modifier: i32) -> Self {
        if let Some(element) = name.strip_prefix('_') {
            return Self::Array(Box::new(Self::builtin(element, modifier)));
        }
        let Some(range) = name.strip_suffix("range") else {
            return Self::Builtin(name.to_owned(), modifier);
        };
        let bound = match range.trim_end_matches("multi") {
            "num" => "numeric",
            "ts" => "timestamp",
            "tstz" => "timestamptz",
            other => other,
        };
        Self::Range(Box::new(Self::Builtin(bound.to_owned(), -1)))
    }

    /// The types in this one whose values name objects, such as `regclass`.
    pub fn list_object_references(&self) -> Vec<&'static str> {
        match self {
            Self::Builtin(name, _) => {
                Vec::from_iter(OBJECT_REFERENCES.into_iter().find(|one| one == name))
            }
            Self::Array(inner) | Self::Range(inner) => inner.list_object_references(),
            Self::Composite(fields) => {
                Vec::from_iter(fields.iter().flat_map(Self::list_object_references))
            }
            Self::Other => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_reference_is_found_at_any_depth() {
        let named = |name: &str| ValueType::builtin(name, -1);
        let fields = vec![named("int4"), named("_regproc")];
        for (value_type, expected) in [
            (named("regclass"), Some("regclass")),
            (named("_regtype"), Some("regtype")),
            (ValueType::Composite(fields), Some("regproc")),
            (named("regrole"), None),
            (named("text"), None),
            (ValueType::Other, None),
        ] {
            assert_eq!(
                value_type.list_object_references(),
                Vec::from_iter(expected)
            );
        }
    }
}

//! Finds and replaces the constants of user-defined types in the descriptions of a schema change.
//!
//! PostgreSQL prints such a constant with its qualified type, as in `'sad'::"public"."mood"`. Only
//! a partition bound has constants without a type.

use walbraid_schemas::ddl::{ObjectDescription, SchemaChange};
use walbraid_schemas::inventory::TableName;

use crate::name::{split_identifier, split_literal, split_qualified};
use crate::object::{EXPRESSION_FACTS, ObjectKind};

/// The type of a constant.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ConstantType {
    /// A type that the description names.
    Named {
        /// Its schema and name.
        name: TableName,
        /// Whether the constant is an array of that type.
        is_array: bool,
    },
    /// The type of a column of a partition key.
    PartitionKey {
        /// The partitioned table.
        table: TableName,
        /// The column's place in the key, from 0.
        place: i32,
    },
}

/// Passes each constant's type and unquoted text to `replace`, and stores the text that it returns.
/// The labels of an enum count as constants, unless the change creates or renames them.
///
/// Nothing is replaced if an enum has both a label and its replacement. The label then names
/// another value, which the subscriber may get only with this change.
pub fn replace_constants(
    change: &mut SchemaChange,
    mut replace: impl FnMut(&ConstantType, &str) -> Option<String>,
) {
    let mut objects = change.subjects.iter().flat_map(|one| &one.objects);
    if objects.any(|one| has_reused_label(one, &mut replace)) {
        return;
    }
    for subject in &mut change.subjects {
        let sets_labels = subject.is_new || subject.renames.iter().any(|one| one.kind == "VALUE");
        for object in &mut subject.objects {
            match ObjectKind::named(&object.kind) {
                // A function's body is usually stored as text, which a rename does not change.
                Some(ObjectKind::Routine) => {}
                Some(ObjectKind::Enum) if sets_labels => {}
                Some(ObjectKind::Enum) => replace_in_labels(object, &mut replace),
                _ => replace_in_object(object, &mut replace),
            }
        }
    }
}

/// The labels in an enum's fact `labels`.
pub fn parse_labels(fact: &str) -> Option<Vec<String>> {
    serde_json::from_str(fact).ok()
}

/// The type and the labels of an enum.
fn read_labels(object: &ObjectDescription) -> Option<(ConstantType, Vec<String>)> {
    let labels = parse_labels(object.facts.get("labels")?)?;
    Some((read_type(&object.name)?, labels))
}

fn has_reused_label(
    object: &ObjectDescription,
    replace: &mut impl FnMut(&ConstantType, &str) -> Option<String>,
) -> bool {
    let Some((of, labels)) = read_labels(object) else {
        return false;
    };
    let mut replacements = labels.iter().filter_map(|label| replace(&of, label));
    replacements.any(|one| labels.contains(&one))
}

fn replace_in_labels(
    object: &mut ObjectDescription,
    replace: &mut impl FnMut(&ConstantType, &str) -> Option<String>,
) {
    let Some((of, labels)) = read_labels(object) else {
        return;
    };
    let find_present = |label: &String| replace(&of, label).unwrap_or_else(|| label.clone());
    let present = Vec::from_iter(labels.iter().map(find_present));
    if present != labels {
        // This is the spelling of `json_agg`, with which the fact is compared.
        let quote = |label: &String| serde_json::json!(label).to_string();
        let fact = format!("[{}]", Vec::from_iter(present.iter().map(quote)).join(", "));
        object.facts.insert("labels".to_owned(), fact);
    }
}

fn replace_in_object(
    object: &mut ObjectDescription,
    replace: &mut impl FnMut(&ConstantType, &str) -> Option<String>,
) {
    for name in EXPRESSION_FACTS {
        if let Some(sql) = object.facts.get_mut(name) {
            *sql = replace_literals(sql, |text, after, _| {
                replace(&read_type(after.strip_prefix("::")?)?, text)
            });
        }
    }
    if let Some((table, _)) = object
        .facts
        .get("partition of")
        .and_then(|one| split_qualified(one))
        && let Some(bound) = object.facts.get_mut("partition bound")
    {
        let is_list = bound.starts_with("FOR VALUES IN");
        *bound = replace_literals(bound, |text, _, place| {
            let (table, place) = (table.clone(), if is_list { 0 } else { place });
            replace(&ConstantType::PartitionKey { table, place }, text)
        });
    }
    if let Some(of) = object.facts.get("type").and_then(|one| read_type(one))
        && let Some(value) = object.notes.get_mut("missing value")
        && let Some(present) = replace(&of, value)
    {
        *value = present;
    }
}

/// The user-defined type at the start of `text`. A built-in type has no schema there.
fn read_type(text: &str) -> Option<ConstantType> {
    let (name, rest) = split_qualified(text)?;
    let is_array = rest.starts_with("[]");
    Some(ConstantType::Named { name, is_array })
}

/// Replaces the string literals of `sql`. `replace` gets the unquoted text, the SQL that follows
/// it, and the number of commas since the last opening parenthesis.
fn replace_literals(
    sql: &str,
    mut replace: impl FnMut(&str, &str, i32) -> Option<String>,
) -> String {
    let (mut replaced, mut rest, mut place) = (String::new(), sql, 0);
    while let Some(first) = rest.chars().next() {
        let literal = split_literal(rest);
        let (token, after) = (literal.or_else(|| split_identifier(rest)))
            .unwrap_or_else(|| rest.split_at(first.len_utf8()));
        let present = literal
            .and_then(|_| replace(&token[1..token.len() - 1].replace("''", "'"), after, place));
        match present {
            Some(text) => replaced.extend(["'", text.replace('\'', "''").as_str(), "'"]),
            None => replaced.push_str(token),
        }
        place = match first {
            '(' => 0,
            ',' => place + 1,
            _ => place,
        };
        rest = after;
    }
    replaced
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Renames `old` in `a.mood`, in arrays of it, and in the first key column of `a.parent`.
    fn rename_in(subjects: Value) -> SchemaChange {
        let mut change: SchemaChange =
            from_value(json!({ "subjects": subjects })).expect("it is valid");
        replace_constants(&mut change, |of, text| {
            let (is_mood, former) = match of {
                ConstantType::Named { name, is_array } => {
                    (name.name == "mood", if *is_array { "{old}" } else { "old" })
                }
                ConstantType::PartitionKey { table, place } => {
                    (table.name == "parent" && *place == 0, "old")
                }
            };
            (is_mood && text == former).then(|| text.replace("old", "it's"))
        });
        change
    }

    fn rename(mut subject: Value, object: Value) -> ObjectDescription {
        subject["objects"] = json!([object]);
        let mut change = rename_in(json!([subject]));
        change.subjects.remove(0).objects.remove(0)
    }

    /// In the cases, `@` stands for a label that is replaced.
    #[test]
    fn only_the_constants_of_the_type_are_replaced() {
        for (kind, fact, sql) in [
            ("default", "definition", r#"'@'::"a"."mood""#),
            ("default", "definition", "'{@}'::a.mood[]"),
            ("default", "definition", "ARRAY['@'::a.mood, 'é'::a.mood]"),
            ("default", "definition", "'old'::text || a.mood()"),
            ("default", "definition", "'old'::a.other"),
            ("default", "definition", "'''old''::a.mood'::text"),
            ("default", "definition", "'old"),
            ("domain", "default", "'@'::a.mood"),
            ("index", "definition", r#"("it's") WHERE m = '@'::a.mood"#),
            ("index", "definition", r#"("'old'::a.mood")"#),
            (ObjectKind::Routine.name(), "definition", "'old'::a.mood"),
            ("table", "partition bound", "FOR VALUES IN ('a', '@')"),
            (
                "table",
                "partition bound",
                "FROM ('@', 'old') TO ('@', 'z')",
            ),
        ] {
            let facts = json!({ fact: sql.replace('@', "old"), "partition of": "a.parent" });
            let object = rename(json!({}), json!({ "kind": kind, "facts": facts }));
            assert_eq!(object.facts[fact], sql.replace('@', "it''s"));
        }
    }

    #[test]
    fn the_value_of_existing_rows_has_the_type_of_its_column() {
        for (of, value, expected) in [
            ("a.mood", "old", "it's"),
            ("a.mood[]", "{old}", "{it's}"),
            ("text COLLATE a.mood", "old", "old"),
        ] {
            let (facts, notes) = (json!({ "type": of }), json!({ "missing value": value }));
            let column = json!({ "kind": "column", "facts": facts, "notes": notes });
            assert_eq!(rename(json!({}), column).notes["missing value"], expected);
        }
    }

    #[test]
    fn a_constant_stays_if_the_change_shows_that_its_label_is_in_use_again() {
        for (labels, expected) in [
            (r#"["old"]"#, "'it''s'::a.mood"),
            (r#"["it's", "old"]"#, "'old'::a.mood"),
        ] {
            let default = json!({ "kind": "default", "facts": { "definition": "'old'::a.mood" } });
            let mood = json!({ "kind": "enum", "name": "a.mood", "facts": { "labels": labels } });
            let change = rename_in(json!([{ "objects": [default] }, { "objects": [mood] }]));
            assert_eq!(change.subjects[0].objects[0].facts["definition"], expected);
        }
    }

    #[test]
    fn an_enum_keeps_the_labels_that_the_change_sets() {
        let (former, both) = (r#"["old", "b"]"#, r#"["it's", "old"]"#);
        for (subject, labels, expected) in [
            (json!({ "is_needed": true }), former, r#"["it's", "b"]"#),
            (json!({}), both, both),
            (json!({ "is_new": true }), former, former),
            (json!({ "renames": [{ "kind": "VALUE" }] }), former, former),
        ] {
            let object = json!({ "kind": "enum", "name": "a.mood", "facts": { "labels": labels } });
            assert_eq!(rename(subject, object).facts["labels"], expected);
        }
    }
}

//! Reads the names that PostgreSQL prints, such as `"Shop".orders`, and those that DDL replaced.

use std::collections::BTreeSet;

use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::inventory::TableName;

/// Splits a quoted identifier off the start of `text`.
pub(crate) fn split_identifier(text: &str) -> Option<(&str, &str)> {
    let mut end = 0;
    while text.get(end..)?.starts_with('"') {
        end += text[end + 1..].find('"')? + 2;
    }
    (end > 0).then(|| text.split_at(end))
}

/// Splits a string literal off the start of `text`.
pub(crate) fn split_literal(text: &str) -> Option<(&str, &str)> {
    let mut end = 0;
    while text[end..].starts_with('\'') {
        end += text[end + 1..].find('\'')? + 2;
    }
    (end > 0).then(|| text.split_at(end))
}

/// Splits any identifier off the start of `text`, and unquotes it.
pub(crate) fn split_name(text: &str) -> Option<(String, &str)> {
    if let Some((quoted, rest)) = split_identifier(text) {
        return Some((quoted[1..quoted.len() - 1].replace("\"\"", "\""), rest));
    }
    let rest = text.trim_start_matches(|one: char| one.is_alphanumeric() || "_$".contains(one));
    let name = &text[..text.len() - rest.len()];
    (!name.is_empty()).then(|| (name.to_owned(), rest))
}

/// Splits a schema-qualified name off the start of `text`.
pub(crate) fn split_qualified(text: &str) -> Option<(TableName, &str)> {
    let (schema, rest) = split_name(text)?;
    let (name, rest) = split_name(rest.strip_prefix('.')?)?;
    Some((TableName::new(schema, name), rest))
}

/// The first schema-qualified name in `text`, and the text after it. String literals are skipped.
pub(crate) fn find_qualified(mut text: &str) -> Option<(TableName, &str)> {
    loop {
        if let Some((schema, rest)) = split_name(text) {
            if let Some((name, rest)) = rest.strip_prefix('.').and_then(split_name) {
                return Some((TableName::new(schema, name), rest));
            }
            text = rest;
        } else if let Some(literal) = text.strip_prefix('\'') {
            text = literal.split_once('\'')?.1;
        } else {
            text = &text[text.chars().next()?.len_utf8()..];
        }
    }
}

/// The schema-qualified names in `sql`.
pub(crate) fn list_names(sql: &str) -> BTreeSet<TableName> {
    let names = std::iter::successors(find_qualified(sql), |(_, rest)| find_qualified(rest));
    names.map(|(name, _)| name).collect()
}

/// The schema and name in an object's name. For a column or constraint, these are its table's.
pub(crate) fn unquote_table(text: &str) -> Option<TableName> {
    find_qualified(text).map(|(name, _)| name)
}

/// The name that the subject had before the command, if it was renamed or moved.
pub fn former_name(subject: &ChangeSubject) -> Option<TableName> {
    let mut renames = subject.renames.iter();
    renames.find_map(|one| Some(TableName::new(one.schema.as_deref()?, one.from.as_str())))
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::sql::quote::{qualified, readable};

    use super::*;

    #[test]
    fn quoted_names_are_read_back() {
        for (schema, name) in [("a", "b"), ("a\".\"b", "\"\""), ("é.", " "), ("'", "t_1")] {
            let part = format!("\"a.b\" ON {}", qualified(schema, name));
            for text in [qualified(schema, name), readable(schema, name), part] {
                assert_eq!(unquote_table(&text), Some(TableName::new(schema, name)));
            }
        }
        for damaged in ["", "\"", "\"a\"", "\"a\".", "\"a\".\"b", "'a.b'"] {
            assert_eq!(unquote_table(damaged), None, "{damaged}");
        }
    }
}

//! The names of topics, and of Avro records and fields.

use walbraid_schemas::Table;

use crate::{EventFormat, EventSettings};

/// The topic of a table. Each character that Kafka does not allow becomes `_`.
pub fn topic_name(settings: &EventSettings, schema: &str, table: &str) -> String {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    replace_illegal(
        &format!("{}.{schema}.{table}", settings.topic_prefix),
        is_legal,
    )
}

/// Replaces as Java does, which counts a character outside the Basic Multilingual Plane twice.
fn replace_illegal(name: &str, is_legal: impl Fn(char) -> bool) -> String {
    name.chars()
        .flat_map(|c| std::iter::repeat_n(if is_legal(c) { c } else { '_' }, c.len_utf16()))
        .collect()
}

/// A field's name in the format. In Avro, each illegal character becomes `_`, and `_` precedes a
/// leading digit.
pub(crate) fn field_name(format: EventFormat, name: &str) -> String {
    if format == EventFormat::Json {
        return name.to_owned();
    }
    let mut legal = replace_illegal(name, |c| c.is_ascii_alphanumeric());
    if legal
        .chars()
        .next()
        .is_none_or(|first| first.is_ascii_digit())
    {
        legal.insert(0, '_');
    }
    legal
}

/// The namespace of a topic's schemas.
pub(crate) fn schema_namespace(format: EventFormat, topic: &str) -> String {
    let parts: Vec<_> = topic
        .split('.')
        .map(|part| field_name(format, part))
        .collect();
    parts.join(".")
}

/// A table's name for a message.
pub(crate) fn quote_table(table: &Table) -> String {
    format!("\"{}.{}\"", table.schema, table.name)
}

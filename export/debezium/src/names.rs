//! The names of topics, and of Avro records and fields.

use walbraid_schemas::Table;

use crate::settings::{
    EventFormat, EventSettings, NameAdjustment, SCHEMA_VARIABLE, TABLE_VARIABLE,
};

/// Kafka's limit on the name of a topic.
pub(crate) const TOPIC_NAME_MAX_BYTES: usize = 249;

/// The topic of a table. Each character that Kafka does not allow becomes `_`.
///
/// With [`NameAdjustment::AvroUnicode`], a character outside ASCII is escaped instead, so that
/// such names do not collide. Topics of other tables stay as Debezium names them.
pub fn topic_name(settings: &EventSettings, schema: &str, table: &str) -> String {
    let Some(route) = settings.find_route(schema, table) else {
        return name_own_topic(settings, schema, table);
    };
    route
        .replace(SCHEMA_VARIABLE, &adjust_topic(settings, schema.to_owned()))
        .replace(TABLE_VARIABLE, &adjust_topic(settings, table.to_owned()))
}

/// The topic that a table has without a route. It identifies the table in a shared topic's keys.
pub fn name_own_topic(settings: &EventSettings, schema: &str, table: &str) -> String {
    adjust_topic(
        settings,
        format!("{}.{schema}.{table}", settings.topic_prefix),
    )
}

/// The topic of the BEGIN and END events.
pub fn name_transaction_topic(settings: &EventSettings) -> String {
    format!("{}.transaction", settings.topic_prefix)
}

fn adjust_topic(settings: &EventSettings, mut name: String) -> String {
    if settings.name_adjustment == NameAdjustment::AvroUnicode {
        name = escape_illegal(&name, |_, c| c.is_ascii());
    }
    replace_illegal(&name, is_topic_character)
}

/// Whether Kafka accepts this name for a topic.
pub fn is_legal_topic(name: &str) -> bool {
    name.len() <= TOPIC_NAME_MAX_BYTES
        && !matches!(name, "" | "." | "..")
        && name.chars().all(is_topic_character)
}

fn is_topic_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// Replaces as Java does, which counts a character outside the Basic Multilingual Plane twice.
fn replace_illegal(name: &str, is_legal: impl Fn(char) -> bool) -> String {
    name.chars()
        .flat_map(|c| std::iter::repeat_n(if is_legal(c) { c } else { '_' }, c.len_utf16()))
        .collect()
}

/// Writes each illegal character as `_u` and its UTF-16 code. `is_legal` also gets the position.
fn escape_illegal(name: &str, is_legal: impl Fn(usize, char) -> bool) -> String {
    let mut escaped = String::new();
    for (index, c) in name.char_indices() {
        if is_legal(index, c) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            // Debezium adds two zeros or none, so a code can have three digits.
            let zeros = if *unit <= 0xff { "00" } else { "" };
            escaped.push_str(&format!("_u{zeros}{unit:x}"));
        }
    }
    escaped
}

/// A field's name under the settings. In Avro by default, each illegal character becomes `_`, and
/// `_` precedes a leading digit.
pub(crate) fn field_name(settings: &EventSettings, name: &str) -> String {
    if settings.name_adjustment == NameAdjustment::AvroUnicode {
        return escape_illegal(name, is_plain);
    }
    if settings.format == EventFormat::Json {
        return name.to_owned();
    }
    start_legally(replace_illegal(name, |c| c.is_ascii_alphanumeric()))
}

/// Whether `avro_unicode` keeps a character. It escapes `_`, which starts its escapes.
fn is_plain(index: usize, c: char) -> bool {
    c.is_ascii_alphabetic() || index > 0 && c.is_ascii_digit()
}

fn start_legally(mut name: String) -> String {
    if name
        .chars()
        .next()
        .is_none_or(|first| first.is_ascii_digit())
    {
        name.insert(0, '_');
    }
    name
}

/// The namespace of a topic's schemas.
pub(crate) fn schema_namespace(settings: &EventSettings, topic: &str) -> String {
    if settings.name_adjustment != NameAdjustment::AvroUnicode {
        return Vec::from_iter(topic.split('.').map(|part| field_name(settings, part))).join(".");
    }
    let escaped = escape_illegal(topic, |index, c| {
        is_plain(index, c) || index > 0 && c == '.'
    });
    if settings.format == EventFormat::Json {
        return escaped;
    }
    Vec::from_iter(
        escaped
            .split('.')
            .map(|part| start_legally(part.to_owned())),
    )
    .join(".")
}

/// A table's name for a message.
pub(crate) fn quote_table(table: &Table) -> String {
    format!("\"{}.{}\"", table.schema, table.name)
}

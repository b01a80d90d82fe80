//! Quotes SQL identifiers and string literals.
//!
//! Identifiers are always quoted and never case-folded, so a name is used exactly as the catalog
//! stores it.

/// `"name"`, its quotes doubled.
pub fn identifier(name: &str) -> String {
    let mut quoted = String::with_capacity(name.len() + 2);
    quoted.push('"');
    for character in name.chars() {
        if character == '"' {
            quoted.push('"');
        }
        quoted.push(character);
    }
    quoted.push('"');
    quoted
}

/// `"schema"."name"`.
pub fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", identifier(schema), identifier(name))
}

/// `schema.name` for messages, with lower-case names left unquoted. Use [`qualified`] in SQL,
/// because this does not quote keywords.
pub fn readable(schema: &str, name: &str) -> String {
    let part = |name: &str| {
        let starts = |c: char| c.is_ascii_lowercase() || c == '_';
        let continues = |c: char| starts(c) || c.is_ascii_digit() || c == '$';
        match name.starts_with(starts) && name.chars().all(continues) {
            true => name.to_owned(),
            false => identifier(name),
        }
    };
    format!("{}.{}", part(schema), part(name))
}

/// The rest of a qualified name that begins with `schema`, whether that is quoted or not.
pub fn strip_schema<'a>(name: &'a str, schema: &str) -> Option<&'a str> {
    let spellings = [identifier(schema), schema.to_owned()];
    (spellings.iter()).find_map(|one| name.strip_prefix(one.as_str())?.strip_prefix('.'))
}

/// The text as a constant, whatever `standard_conforming_strings` says.
pub fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    match text.contains('\\') {
        true => format!("E'{}'", quoted.replace('\\', "\\\\")),
        false => format!("'{quoted}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_case_dots_and_quotes() {
        assert_eq!(identifier("UPPER a.b"), "\"UPPER a.b\"");
        assert_eq!(identifier("Weird \"T"), "\"Weird \"\"T\"");
        assert_eq!(qualified("My Schema", "select"), "\"My Schema\".\"select\"");
    }

    #[test]
    fn a_constant_keeps_quotes_and_backslashes() {
        assert_eq!(literal("it's"), "'it''s'");
        assert_eq!(literal("a\\'b"), "E'a\\\\''b'");
    }
}

//! Pieces of text that all commands use, and the escaping of control characters.

pub mod time;
pub(crate) mod warnings;

use std::fmt::Write as _;

/// Such as "1 error" or "2 errors".
pub fn count_of(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Adds a sentence to an error's detail or hint.
pub(crate) fn append_sentence(text: &mut Option<String>, sentence: &str) {
    let start = text.take().map(|text| text + " ").unwrap_or_default();
    *text = Some(start + sentence);
}

/// Escapes control characters, so that a name or a value cannot control the terminal.
///
/// JSON keeps its meaning: it can hold only DEL and the C1 controls, which get JSON's own escape.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\0'..='\x1f' => escaped.extend(character.escape_default()),
            '\x7f'..='\u{9f}' => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Like [`printable`], but keeps line breaks.
pub fn printable_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(printable)).join("\n")
}

/// Writes the quoted identifiers that hold control characters as `U&"…"`, so that the statement
/// can be pasted.
pub fn printable_sql(sql: &str) -> String {
    let (mut escaped, mut rest) = (String::new(), sql);
    while let Some((before, quoted)) = rest.split_once('"') {
        // A doubled quote belongs to the name.
        let Some(end) = quoted.replace("\"\"", "..").find('"') else {
            break;
        };
        let name = &quoted[..end];
        let needs_escapes = name.contains(char::is_control);
        escaped.extend([before, if needs_escapes { "U&\"" } else { "\"" }]);
        for character in name.chars() {
            match needs_escapes && (character.is_control() || character == '\\') {
                true => _ = write!(escaped, "\\{:04X}", u32::from(character)),
                false => escaped.push(character),
            }
        }
        escaped.push('"');
        rest = &quoted[end + 1..];
    }
    escaped + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_has_the_same_value_and_no_control_characters() {
        let value = serde_json::json!({ "name": String::from_iter('\0'..='\u{ff}') });
        let text = printable_lines(&format!("{value:#}"));
        assert!(!text.replace('\n', "").contains(char::is_control), "{text}");
        assert_eq!(text.parse::<serde_json::Value>().unwrap(), value);
    }

    #[test]
    fn escaped_sql_names_the_same_objects() {
        assert_eq!(
            printable_sql("GRANT ALL ON \"a\\\".\"b\"\"\x1b\\\" TO r;"),
            r#"GRANT ALL ON "a\".U&"b""\001B\005C" TO r;"#
        );
    }
}

//! Standard output, and the escaping that every output uses.
//!
//! The log is on standard error ([`super::log`]). Write errors are ignored, because a closed pipe
//! does not mean that the command failed.

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal, Write};

/// Prints one line. All control characters are escaped, including line breaks.
pub(crate) fn line(text: impl fmt::Display) {
    write(&printable(&text.to_string()));
}

/// Prints a text of several lines. Other control characters are escaped.
pub(crate) fn block(text: impl fmt::Display) {
    write(&printable_lines(&text.to_string()));
}

/// Prints an SQL statement. Tabs and carriage returns can be part of a function's body, so they
/// stay, but no terminal gets a carriage return.
pub(crate) fn statement(sql: &str) {
    let escape = |piece: &str| match piece.strip_suffix(['\n', '\t', '\r']) {
        Some(_) if piece.ends_with('\r') && io::stdout().is_terminal() => printable(piece),
        Some(text) => printable(text) + &piece[text.len()..],
        None => printable(piece),
    };
    let sql = if sql.contains(|one: char| one.is_control() && !one.is_whitespace()) {
        printable_sql(sql)
    } else {
        sql.to_owned()
    };
    write(&(String::from_iter(sql.split_inclusive(['\n', '\t', '\r']).map(escape)) + ";"));
}

/// Such as "1 error" or "2 errors".
pub(crate) fn count_of(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Prints a value as indented JSON.
pub(crate) fn json(value: &serde_json::Value) {
    block(format_args!("{value:#}"));
}

/// Clears the screen if standard output is a terminal.
pub(crate) fn clear_screen() {
    if io::stdout().is_terminal() {
        let _ = io::stdout().write_all(b"\x1b[H\x1b[2J");
    }
}

fn write(text: &str) {
    let mut output = io::stdout().lock();
    let _ = writeln!(output, "{text}").and_then(|()| output.flush());
}

/// Escapes control characters, so that a name or a value cannot control the terminal.
///
/// JSON keeps its meaning: it can hold only DEL and the C1 controls, which get JSON's own escape.
pub(crate) fn printable(text: &str) -> String {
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
pub(crate) fn printable_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(printable)).join("\n")
}

/// Writes the quoted identifiers that hold control characters as `U&"…"`, so that the statement
/// can be pasted.
pub(crate) fn printable_sql(sql: &str) -> String {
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

//! Standard output.
//!
//! The log is on standard error ([`super::log`]). Write errors are ignored, because a closed pipe
//! does not mean that the command failed.

use std::fmt;
use std::io::{self, IsTerminal, Write};

use walbraid_admin::text::{printable, printable_lines, printable_sql};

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

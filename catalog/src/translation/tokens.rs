//! Splits the SQL that PostgreSQL prints into tokens. That SQL has no comments.

use crate::name::{split_literal, split_name};

const OPERATOR_CHARACTERS: &str = "+-*/<>=~!@#%^&|`?";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TokenKind {
    /// A keyword, which PostgreSQL prints in capitals, or an unquoted name.
    Word,
    QuotedName,
    Literal,
    /// A string in dollar quotes.
    Body,
    /// An operator, a number or punctuation.
    Symbol,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SqlToken<'a> {
    pub(super) kind: TokenKind,
    pub(super) text: &'a str,
    /// Its offset in the SQL.
    pub(super) start: usize,
}

impl SqlToken<'_> {
    /// The name that the token stands for, if it can be one.
    pub(super) fn read_name(&self) -> Option<String> {
        match self.kind {
            TokenKind::Word => Some(self.text.to_ascii_lowercase()),
            TokenKind::QuotedName => split_name(self.text).map(|(name, _)| name),
            _ => None,
        }
    }

    /// The value of a literal.
    pub(super) fn read_literal(&self) -> String {
        match self.text.strip_prefix('E') {
            Some(quoted) => remove_escapes(&quoted[1..quoted.len() - 1], Some('\'')),
            None => self.text[1..self.text.len() - 1].replace("''", "'"),
        }
    }

    /// Another value in the spelling of this literal.
    pub(super) fn write_literal(&self, value: &str) -> String {
        let value = value.replace('\'', "''");
        match self.text.starts_with('E') {
            true => format!("E'{}'", value.replace('\\', "\\\\")),
            false => format!("'{value}'"),
        }
    }
}

/// The tokens of `sql`, without the white space. A quote that is not closed is a symbol.
pub(super) fn split_tokens(sql: &str) -> Vec<SqlToken<'_>> {
    let (mut tokens, mut rest) = (Vec::new(), sql.trim_start());
    while let Some(first) = rest.chars().next() {
        let (kind, length) = measure_token(rest, first);
        let (text, start) = (&rest[..length], sql.len() - rest.len());
        tokens.push(SqlToken { kind, text, start });
        rest = rest[length..].trim_start();
    }
    tokens
}

fn measure_token(text: &str, first: char) -> (TokenKind, usize) {
    if let Some((literal, _)) = split_literal(text) {
        (TokenKind::Literal, literal.len())
    } else if let Some(length) = measure_escape_string(text) {
        (TokenKind::Literal, length)
    } else if let Some(length) = measure_body(text) {
        (TokenKind::Body, length)
    } else if let Some((_, rest)) = split_name(text) {
        let kind = match first {
            '"' => TokenKind::QuotedName,
            '$' | '0'..='9' => TokenKind::Symbol,
            _ => TokenKind::Word,
        };
        (kind, text.len() - rest.len())
    } else if text.starts_with("::") {
        (TokenKind::Symbol, 2)
    } else {
        let rest = text.trim_start_matches(|one| OPERATOR_CHARACTERS.contains(one));
        let length = (text.len() - rest.len()).max(first.len_utf8());
        (TokenKind::Symbol, length)
    }
}

/// The length of the literal `E'…'` at the start of `text`.
fn measure_escape_string(text: &str) -> Option<usize> {
    let mut end = 1 + measure_escaped(text.strip_prefix('E')?, '\'')?;
    while let Some(length) = measure_escaped(&text[end..], '\'') {
        end += length;
    }
    Some(end)
}

/// The length of the string in dollar quotes at the start of `text`.
fn measure_body(text: &str) -> Option<usize> {
    let tag = text.strip_prefix('$')?;
    let rest = tag.trim_start_matches(|one: char| one.is_alphabetic() || one == '_');
    let body = rest.strip_prefix('$')?;
    let quote = &text[..text.len() - body.len()];
    Some(body.find(quote)? + 2 * quote.len())
}

/// The length of the string at the start of `text`, in which a backslash escapes the quote.
pub(super) fn measure_escaped(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.strip_prefix(quote)?.char_indices();
    loop {
        match characters.next()? {
            (_, '\\') => drop(characters.next()),
            (place, one) if one == quote => return Some(place + 2),
            _ => {}
        }
    }
}

/// Removes the backslashes that escape a character, and the first of each pair of `doubled`.
pub(super) fn remove_escapes(text: &str, doubled: Option<char>) -> String {
    let (mut plain, mut characters) = (String::new(), text.chars());
    while let Some(one) = characters.next() {
        match one == '\\' || Some(one) == doubled {
            true => plain.extend(characters.next()),
            false => plain.push(one),
        }
    }
    plain
}

/// The tokens of `sql`, without the names before a dot and without the dots.
pub(super) fn remove_qualifiers(sql: &str) -> Vec<&str> {
    let mut kept: Vec<SqlToken<'_>> = Vec::new();
    for token in split_tokens(sql) {
        let is_name = |one: &mut SqlToken<'_>| one.kind == TokenKind::QuotedName;
        if token.text != "." || kept.pop_if(is_name).is_none() {
            kept.push(token);
        }
    }
    kept.iter().map(|token| token.text).collect()
}

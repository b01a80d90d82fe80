//! Splits the text form of an array, range or composite value into its unquoted elements.
//!
//! It validates nothing, because the text can be any string that a column receives as input. The
//! gaps between delimiters come out as empty strings.

use std::borrow::Cow;

/// The elements of all dimensions, without NULLs.
pub fn split_array(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    // Explicit bounds, as in `[0:1]={1,2}`, precede the first brace.
    let body = text.split_once('{').map_or("", |(_, body)| body);
    split(body, b"{},")
        .filter(|raw| *raw != "NULL")
        .map(unquote)
}

/// The bounds of a range or multirange.
pub fn split_range(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    split(text, b"{}[](),")
        .filter(|raw| *raw != "empty")
        .map(unquote)
}

/// The fields in order. NULL is an empty string.
pub fn split_composite(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    split(text.strip_prefix('(').unwrap_or_default(), b"),").map(unquote)
}

fn split<'a>(text: &'a str, delimiters: &'static [u8]) -> impl Iterator<Item = &'a str> {
    let (mut quoted, mut escaped) = (false, false);
    text.split(move |character: char| {
        if std::mem::take(&mut escaped) {
            return false;
        }
        escaped = character == '\\';
        quoted ^= character == '"';
        !quoted && u8::try_from(character).is_ok_and(|byte| delimiters.contains(&byte))
    })
}

fn unquote(raw: &str) -> Cow<'_, str> {
    let inner = raw
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let inner = inner.unwrap_or(raw);
    if !inner.contains(['"', '\\']) {
        return Cow::Borrowed(inner);
    }
    let mut characters = inner.chars();
    let next = || match characters.next()? {
        '"' | '\\' => characters.next(),
        other => Some(other),
    };
    Cow::Owned(std::iter::from_fn(next).collect())
}

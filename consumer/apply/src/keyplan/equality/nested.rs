//! Canonical forms of container values: arrays, ranges, multiranges and jsonb.
//!
//! As in `scalar`, only the format of the type's output function is accepted. Quotes are removed,
//! so quoting does not affect the hash.

use walbraid_schemas::text::escape::{ElementToken, take_element};

use super::digest::KeyDigest;
use super::kind::EqualityKind;
use super::scalar;

const NULL: u64 = 1;
const VALUE: u64 = 2;
const INFINITE: u64 = 3;

/// Hashes an array such as `{1,NULL,"x"}` or `[0:1]={…}`. Arrays are equal if their lower bounds,
/// lengths and elements are.
pub(crate) fn array(text: &[u8], element: &EqualityKind, digest: &mut KeyDigest) -> Option<()> {
    let mut rest = bounds(text, digest)?;
    let (mut depth, mut buffer) = (0_usize, Vec::new());
    // The previous token: a brace, a comma, or `"` for an element.
    let mut before = b',';
    loop {
        let (&byte, tail) = rest.split_first()?;
        let begins = matches!(before, b'{' | b',');
        match byte {
            b'{' if begins => depth += 1,
            _ if depth == 0 => return None,
            b'}' if before == b'{' && (depth != 1 || !tail.is_empty()) => return None,
            b'}' if before != b',' => depth -= 1,
            b',' if !begins => {}
            _ if !begins => return None,
            _ => {
                let ends = |byte: &u8| matches!(byte, b',' | b'}');
                match take_element(&mut rest, ends, false, &mut buffer)? {
                    ElementToken::Bare(b"NULL") => digest.word(NULL),
                    token => add_value(token, element, digest)?,
                }
                before = b'"';
                continue;
            }
        }
        digest.word(u64::from(byte) << 8);
        (before, rest) = (byte, tail);
        if depth == 0 {
            return rest.is_empty().then_some(());
        }
    }
}

/// Hashes and strips a prefix such as `[0:1][3:4]=`. PostgreSQL writes it only if a lower bound is
/// not 1.
fn bounds<'a>(text: &'a [u8], digest: &mut KeyDigest) -> Option<&'a [u8]> {
    if text.first() != Some(&b'[') {
        return Some(text);
    }
    let end = text.iter().position(|&byte| byte == b'=')?;
    let bounds = std::str::from_utf8(&text[..end]).ok()?;
    let mut moved = false;
    for bound in bounds.strip_prefix('[')?.strip_suffix(']')?.split("][") {
        let (lower, upper) = bound.split_once(':')?;
        scalar::integer(upper.as_bytes())?;
        moved |= scalar::integer(lower.as_bytes())? != 1;
    }
    digest.bytes(bounds.as_bytes());
    moved.then_some(&text[end + 1..])
}

/// Checks that an element is valid without quotes.
fn plain(value: &[u8]) -> Option<()> {
    let other_null = value.eq_ignore_ascii_case(b"null") && value != b"NULL";
    let special = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'"' | b'\\' | b'{');
    let fits = !value.is_empty() && !other_null && !value.iter().any(special);
    (fits && !value.contains(&0x0b)).then_some(())
}

fn add_value(token: ElementToken<'_>, kind: &EqualityKind, digest: &mut KeyDigest) -> Option<()> {
    let value = match token {
        ElementToken::Quoted(value) => value,
        ElementToken::Bare(value) => plain(value).map(|()| value)?,
    };
    digest.word(VALUE);
    kind.text(value, digest)
}

/// Hashes a range such as `[1,5)`, `(,"a b"]` or `empty`.
pub(crate) fn range(text: &[u8], bound: &EqualityKind, digest: &mut KeyDigest) -> Option<()> {
    let rest = one_range(text, bound, digest)?;
    rest.is_empty().then_some(())
}

/// Hashes a multirange such as `{[1,5),[7,9)}`.
pub(crate) fn multirange(text: &[u8], bound: &EqualityKind, digest: &mut KeyDigest) -> Option<()> {
    let mut rest = text.strip_prefix(b"{")?;
    let mut count = 0;
    while rest != b"}" {
        if count > 0 {
            rest = rest.strip_prefix(b",")?;
        }
        rest = one_range(rest, bound, digest)?;
        count += 1;
    }
    digest.word(count);
    Some(())
}

fn one_range<'a>(text: &'a [u8], kind: &EqualityKind, digest: &mut KeyDigest) -> Option<&'a [u8]> {
    if let Some(rest) = text.strip_prefix(b"empty") {
        digest.word(0);
        return Some(rest);
    }
    let (&open, rest) = text.split_first()?;
    let rest = bound(rest, kind, digest)?.strip_prefix(b",")?;
    let (&close, rest) = bound(rest, kind, digest)?.split_first()?;
    let inclusive = match (open, close) {
        (b'[' | b'(', b']' | b')') => u64::from(open == b'[') << 1 | u64::from(close == b']'),
        _ => return None,
    };
    digest.word(inclusive);
    Some(rest)
}

fn bound<'a>(mut rest: &'a [u8], kind: &EqualityKind, digest: &mut KeyDigest) -> Option<&'a [u8]> {
    let ends = |byte: &u8| matches!(byte, b',' | b')' | b']');
    match take_element(&mut rest, ends, true, &mut Vec::new())? {
        ElementToken::Bare([]) => digest.word(INFINITE),
        token => add_value(token, kind, digest)?,
    }
    Some(rest)
}

/// Hashes jsonb text. Numbers are hashed as numerics, so that 1.0 equals 1.00.
pub(crate) fn jsonb(text: &[u8], digest: &mut KeyDigest) -> Option<()> {
    let mut rest = text;
    while let Some(&byte) = rest.first() {
        let length = match byte {
            b'"' => string(rest)?,
            b'-' | b'0'..=b'9' => {
                let inside = |byte: &u8| !matches!(byte, b',' | b']' | b'}' | b' ' | b':');
                let length = rest.iter().take_while(|byte| inside(byte)).count();
                digest.word(VALUE);
                EqualityKind::Numeric(None).text(&rest[..length], digest)?;
                rest = &rest[length..];
                continue;
            }
            _ => 1,
        };
        let (part, tail) = rest.split_at(length);
        if byte != b' ' {
            digest.bytes(part);
        }
        rest = tail;
    }
    Some(())
}

/// The length of the JSON string at the start of `text`, including its quotes.
fn string(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'\\' => at += 2,
            b'"' => return Some(at + 1),
            _ => at += 1,
        }
    }
}

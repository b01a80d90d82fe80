//! Texts as a database of any encoding can hold them.
//!
//! A database of another encoding than UTF-8 refuses a text with a character that its encoding
//! lacks. ASCII is in all of them. Where a person reads the text, what else there is may be lost
//! (`legible`); a name that something is found by must come back as it was, and no other must
//! become the same (`escaped`).

use std::borrow::Cow;

/// How an escaped character begins; none other begins so, because a backslash is escaped too.
const ESCAPE: &str = "\\u{";

/// True if the database takes every character.
fn takes_all(encoding: &str) -> bool {
    matches!(encoding, "UTF8" | "SQL_ASCII")
}

/// A text for people: what is not ASCII may be lost.
pub fn legible(encoding: &str, text: String) -> String {
    match takes_all(encoding) {
        true => text,
        false => text
            .replace('…', "...")
            .replace(|one: char| !one.is_ascii(), "?"),
    }
}

/// A name, from which `unescaped` makes the same again.
pub fn escaped<'a>(encoding: &str, name: &'a str) -> Cow<'a, str> {
    let is_plain = |one: char| one.is_ascii() && one != '\\';
    if takes_all(encoding) || name.chars().all(is_plain) {
        return Cow::Borrowed(name);
    }
    let mut escaped = String::new();
    for one in name.chars() {
        match is_plain(one) {
            true => escaped.push(one),
            false => escaped.extend(one.escape_unicode()),
        }
    }
    Cow::Owned(escaped)
}

/// The name that was escaped.
pub fn unescaped(encoding: &str, escaped: String) -> String {
    if takes_all(encoding) {
        return escaped;
    }
    let mut parts = escaped.split(ESCAPE);
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match character(part) {
            Some((one, rest)) => {
                name.push(one);
                name.push_str(rest);
            }
            // Somebody else wrote it.
            None => {
                name.push_str(ESCAPE);
                name.push_str(part);
            }
        }
    }
    name
}

/// The character that an escape stands for, and what is behind it.
fn character(escape: &str) -> Option<(char, &str)> {
    let (code, rest) = escape.split_once('}')?;
    let code = u32::from_str_radix(code, 16).ok()?;
    Some((char::from_u32(code)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_in_any_encoding() {
        let check = |encoding, expected: &str| {
            let told = "ALTER TABLE … in »grün«".to_owned();
            assert_eq!(legible(encoding, told), expected, "{encoding}");
        };
        check("UTF8", "ALTER TABLE … in »grün«");
        check("LATIN1", "ALTER TABLE ... in ?gr?n?");
    }

    #[test]
    fn a_name_comes_back_from_any_encoding_as_it_was() {
        let check = |encoding, name: &str, expected: &str| {
            assert_eq!(escaped(encoding, name), expected, "{encoding}");
            assert_eq!(unescaped(encoding, expected.to_owned()), name, "{encoding}");
        };
        check("UTF8", "a\\u{3a9}Ω", "a\\u{3a9}Ω");
        check("LATIN1", "a'\n7}", "a'\n7}");
        check("LATIN1", "aΩb✓", "a\\u{3a9}b\\u{2713}");
        check("LATIN1", "a\\u{3a9}", "a\\u{5c}u{3a9}");
        check("EUC_JP", "\\\\", "\\u{5c}\\u{5c}");
        let foreign = "a\\b\\u{x}\\u{".to_owned();
        assert_eq!(unescaped("LATIN1", foreign.clone()), foreign);
    }
}

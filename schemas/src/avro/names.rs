//! Maps PostgreSQL names to Avro names, one to one, and builds the registry's subject names.
//!
//! Avro allows only `[A-Za-z_][A-Za-z0-9_]*`, while PostgreSQL allows any character. The escaping
//! follows SQL/XML. A character that Avro does not allow, or a leading digit, becomes `_xHHHH_`:
//! its code point in at least four upper-case hexadecimal digits. The `_` of a literal `_x` becomes
//! `_x005F_`, and an empty name becomes `_x_`. Ordinary names are unchanged, and two names never
//! collide, because every `_x` in an escaped name starts an escape.
//!
//! Invariant: `unescape(escape(name)) == Some(name)`, and `unescape` rejects anything that `escape`
//! does not produce.
//!
//! An escaped name can be seven times as long as the original, and registries limit the length of a
//! subject. Apicurio stores 512 characters and reports a longer subject as an internal error. A
//! long component of a subject is therefore truncated, and ends with `-` and its fingerprint. No
//! escaped name contains a `-`.

use std::fmt::Write as _;

use crate::avro::fingerprint;

/// The schema of what a subscriber knows of its streams, of which nothing is carried.
pub const OWN_SCHEMA: &str = "walbraid";

/// Characters of a schema's or a table's part of a subject. With a topic's name of 249, the longest
/// there is, a subject has 507 at most; names of 63 letters are far below.
const PART_CHARACTERS_MAX: usize = 128;

/// The Avro name of a PostgreSQL name.
pub fn escape(name: &str) -> String {
    if name.is_empty() {
        return "_x_".to_owned();
    }
    let mut escaped = String::with_capacity(name.len());
    let mut characters = name.chars().peekable();
    while let Some(character) = characters.next() {
        let kept = match character {
            '_' => characters.peek() != Some(&'x'),
            '0'..='9' => !escaped.is_empty(),
            'a'..='z' | 'A'..='Z' => true,
            _ => false,
        };
        if kept {
            escaped.push(character);
        } else {
            // Writing into a String cannot fail.
            let _ = write!(escaped, "_x{:04X}_", u32::from(character));
        }
    }
    escaped
}

/// The PostgreSQL name of an Avro name.
pub fn unescape(escaped: &str) -> Option<String> {
    if escaped == "_x_" {
        return Some(String::new());
    }
    let mut name = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some((before, behind)) = rest.split_once("_x") {
        let (digits, tail) = behind.split_once('_')?;
        name.push_str(before);
        name.push(
            u32::from_str_radix(digits, 16)
                .ok()
                .and_then(char::from_u32)?,
        );
        rest = tail;
    }
    name.push_str(rest);
    (escape(&name) == escaped).then_some(name)
}

/// The subject of the envelope's schema.
pub fn envelope_subject(topic: &str) -> String {
    format!("{topic}-value")
}

/// The subject of a table's schema: `<topic>.<schema>.<table>`, both escaped, and cut where they
/// are long. One to one for all topics together: an escaped name has no dot.
pub fn table_subject(topic: &str, schema: &str, table: &str) -> String {
    format!("{topic}.{}.{}", part(schema), part(table))
}

/// Whether a subject can be one that [`table_subject`] gives a table of this topic. Others have
/// subjects under the topic's name too: whoever writes to topics `<topic>.<schema>.<table>` has
/// some that end with `-key` and `-value`.
pub fn is_table_subject(topic: &str, subject: &str) -> bool {
    let rest = subject.strip_prefix(topic);
    let parts = rest.and_then(|rest| rest.strip_prefix('.')?.split_once('.'));
    parts.is_some_and(|(schema, table)| is_part(schema) && is_part(table))
}

fn is_part(text: &str) -> bool {
    let Some((_, end)) = text.split_once('-') else {
        return text.len() <= PART_CHARACTERS_MAX && unescape(text).is_some();
    };
    let is_digit = |digit: u8| matches!(digit, b'0'..=b'9' | b'A'..=b'F');
    text.len() == PART_CHARACTERS_MAX && end.len() == 16 && end.bytes().all(is_digit)
}

fn part(name: &str) -> String {
    let escaped = escape(name);
    if escaped.len() <= PART_CHARACTERS_MAX {
        return escaped;
    }
    let end = format!("-{:016X}", fingerprint::of(&escaped));
    // An escaped name is ASCII.
    format!("{}{end}", &escaped[..PART_CHARACTERS_MAX - end.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping() {
        let check = |name: &str, expected: &str| {
            assert_eq!(escape(name), expected);
            assert_eq!(unescape(expected).as_deref(), Some(name));
        };
        check("order_id", "order_id");
        check("UPPER", "UPPER");
        check("_private", "_private");
        check("a.b", "a_x002E_b");
        check("Weird \"T.able", "Weird_x0020__x0022_T_x002E_able");
        check("Ünï Cødé", "_x00DC_n_x00EF__x0020_C_x00F8_d_x00E9_");
        check("1st", "_x0031_st");
        check("x1", "x1");
        check("_x002E_", "_x005F_x002E_");
        check("a_x", "a_x005F_x");
        check("__x", "__x005F_x");
        check("_", "_");
        check("__", "__");
        check("-x", "_x002D_x");
        check("-_x", "_x002D__x005F_x");
        check("🐘", "_x1F418_");
        check("", "_x_");
    }

    #[test]
    fn a_subject_is_bounded_and_still_one_to_one() {
        let topic = "t".repeat(249);
        let subject = |schema: &str, table: &str| table_subject(&topic, schema, table);
        let (dots, dashes) = (".".repeat(63), "-".repeat(63));
        let longest = subject(&dots, &dashes);
        assert_eq!(longest.len(), 507);
        assert_eq!(longest.split('.').count(), 3);
        let other = subject(&dots, &format!("{}.", &dashes[1..]));
        assert_ne!(longest, other);
        let plain = "a".repeat(63);
        assert_eq!(subject("shop", &plain), format!("{topic}.shop.{plain}"));
    }

    #[test]
    fn subjects_of_other_topics_are_not_taken_for_a_tables() {
        let long = table_subject("shop", &"-".repeat(63), &".".repeat(63));
        let check = |subject: &str, expected| {
            assert_eq!(is_table_subject("shop", subject), expected, "{subject}");
        };
        check("shop.public.orders", true);
        check("shop.public._x0031_st_x002E_", true);
        check(&long, true);
        check("shop.public.orders-value", false);
        check("shop.public.orders-key", false);
        check("shop.eu.live-value", false);
        check("shop.eu.live.orders", false);
        check("shop.public.1st", false);
        check(&long[..long.len() - 1], false);
        check("shop-value", false);
        check("shop.public", false);
        check("shopping.public.orders", false);
    }

    #[test]
    fn no_name_is_another_one_cut_short() {
        let dots = ".".repeat(14);
        let cut = table_subject("t", "s", &format!("{dots}aaaaa_x..."));
        let fingerprint = &cut[cut.len() - 16..];
        let short = table_subject("t", "s", &format!("{dots}aaaaa_x_{fingerprint}"));
        assert_eq!(cut.len(), short.len());
        assert_ne!(cut, short);
    }

    #[test]
    fn what_escape_does_not_write_is_refused() {
        for escaped in [
            "_x",
            "_x41_",
            "_x0041_",
            "_x002e_",
            "_x110000_",
            "a b",
            "_xD800_",
            "1",
        ] {
            assert_eq!(unescape(escaped), None, "{escaped}");
        }
    }

    proptest::proptest! {
        #[test]
        fn one_to_one(name in "(_|x|[0-9A-F]|.){0,12}") {
            let escaped = escape(&name);
            proptest::prop_assert_eq!(unescape(&escaped), Some(name));
            let legal = |c: char| c == '_' || c.is_ascii_alphanumeric();
            proptest::prop_assert!(escaped.chars().all(legal));
            proptest::prop_assert!(!escaped.starts_with(|c: char| c.is_ascii_digit()));
        }
    }
}

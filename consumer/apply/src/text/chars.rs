//! Values of type "char" that are no ASCII, for a subscriber of 14.
//!
//! Such a byte travels as `\303`, as servers from 15 on write and read it. One of 14 takes the
//! first byte of whatever it is given, which would be the backslash. So it is given a character
//! that begins with the byte, whatever follows. No character begins with a byte below 0xC2 or above
//! 0xF4: those cannot be given.

/// Type oids of "char" and of its arrays.
pub(crate) const CHAR: u32 = 18;
pub(crate) const CHARS: u32 = 1002;

/// The text of a value as 14 reads it; nothing where it reads the text as it is.
pub(crate) fn for_14(type_oid: u32, text: &str) -> Result<Option<String>, Unspeakable> {
    let mark = match type_oid {
        CHAR => "\\",
        // Escaped once more.
        CHARS => "\\\\",
        _ => return Ok(None),
    };
    let mut parts = text.split(mark);
    let mut told = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.get(..3).unwrap_or_default();
        match u8::from_str_radix(digits, 8) {
            Ok(byte) => {
                told.push(beginning_with(byte).ok_or(Unspeakable)?);
                told.push_str(part.get(3..).unwrap_or_default());
            }
            Err(_) => {
                told.push_str(mark);
                told.push_str(part);
            }
        }
    }
    Ok(Some(told))
}

/// No text makes 14 take that byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unspeakable;

/// The first character whose UTF-8 begins with that byte.
fn beginning_with(byte: u8) -> Option<char> {
    let byte = u32::from(byte);
    char::from_u32(match byte {
        0xC2..=0xDF => (byte & 0x1F) << 6,
        0xE0 => 0x800,
        0xE1..=0xEF => (byte & 0x0F) << 12,
        0xF0 => 0x1_0000,
        0xF1..=0xF4 => (byte & 0x07) << 18,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_of_type_char_is_the_first_that_14_reads() {
        for byte in 0x80..=0xFF_u8 {
            let told = for_14(CHAR, &format!("\\{byte:03o}"));
            let first = told.map(|told| told.unwrap().as_bytes()[0]);
            let expected = match byte {
                0xC2..=0xF4 => Ok(byte),
                _ => Err(Unspeakable),
            };
            assert_eq!(first, expected, "{byte:x}");
        }
        let check = |type_oid, text: &str, expected: Option<&str>| {
            assert_eq!(for_14(type_oid, text).unwrap().as_deref(), expected);
        };
        check(CHAR, "a", Some("a"));
        check(CHAR, "\\", Some("\\"));
        check(CHAR, "", Some(""));
        check(
            CHARS,
            r#"{a,"\\303","\\",b}"#,
            Some("{a,\"\u{C0}\",\"\\\\\",b}"),
        );
        check(25, "\\303", None);
    }
}

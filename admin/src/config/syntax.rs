//! Encoding and syntax errors in the configuration file.
//!
//! One stray character makes a TOML parser report many errors and lose the keys after it. Only the
//! first error is reported, and by its cause if that is a character an editor does not show. The
//! offending line is never quoted, because it may hold a password.

use toml::de::DeTable;

use super::ConfigViolation;
use super::raw::SettingSource;

/// The text of a file, which TOML requires to be UTF-8.
pub(super) fn decode(bytes: &[u8]) -> Result<&str, ConfigViolation> {
    const HINT: &str = "Save the file as UTF-8.";
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, ..] | [0, _, ..] = bytes {
        return Err(violation(&[], "the file is encoded as UTF-16", Some(HINT)));
    }
    str::from_utf8(bytes).map_err(|error| {
        violation(
            &bytes[..error.valid_up_to()],
            "the file is not valid UTF-8",
            Some(HINT),
        )
    })
}

/// The first syntax error, if there is one.
pub(super) fn first_error(text: &str) -> Option<ConfigViolation> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let (_, errors) = DeTable::parse_recoverable(text);
    let start = |error: &toml::de::Error| error.span().map_or(text.len(), |span| span.start);
    let error = errors.into_iter().min_by_key(start)?;
    let at = text.floor_char_boundary(start(&error));
    let line_start = text[..at].rfind('\n').map_or(0, |end| end + 1);
    let line = text[line_start..].lines().next().unwrap_or_default();
    let before = &text.as_bytes()[..line_start];
    if line.contains('\r') {
        let message = "the line ends with a carriage return (CR) without a line feed";
        return Some(violation(
            before,
            message,
            Some("Save the file with LF or CRLF line endings."),
        ));
    }
    if let Some((column, character, (name, hint))) = stray_character(line) {
        let message = format!("{name} (U+{:04X}) in column {column}", u32::from(character));
        return Some(violation(before, &message, Some(hint)));
    }
    let column = text[line_start..at].chars().count() + 1;
    let message = format!("invalid TOML in column {column}: {}", error.message());
    let hint = "A value with backslashes is easiest to write in 'single quotes'.";
    Some(violation(
        before,
        &message,
        line.contains('\\').then_some(hint),
    ))
}

/// The name of a character and how to fix it.
type CharacterAdvice = (&'static str, &'static str);

/// The first misplaced character outside of complete strings and comments, with its column.
fn stray_character(line: &str) -> Option<(usize, char, CharacterAdvice)> {
    let (mut quote, mut is_escaped, mut in_string) = (None, false, None);
    for (column, character) in (1..).zip(line.chars()) {
        let found = advice(character).map(|advice| (column, character, advice));
        match (quote, character) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (Some(open), _) if open == character => (quote, in_string) = (None, None),
            // A string that never ends may have been closed with a typographic quotation mark.
            (Some(_), '\u{2018}'..='\u{201f}') => in_string = found,
            (None, '"' | '\'') => quote = Some(character),
            (None, '#') => break,
            (None, _) if found.is_some() => return found,
            _ => {}
        }
    }
    in_string
}

fn advice(character: char) -> Option<CharacterAdvice> {
    const SPACE: &str = "Replace it, and any others, with an ordinary space.";
    Some(match character {
        ' ' | '\t' => return None,
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("non-breaking space", SPACE),
        '\u{2018}'..='\u{201f}' | '«' | '»' => (
            "typographic quotation mark",
            "Use straight quotation marks.",
        ),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("typographic dash", "Use an ordinary hyphen."),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("invisible character", "Delete it.")
        }
        _ if character.is_control() => ("control character", "Delete it."),
        _ if character.is_whitespace() => ("non-ASCII space", SPACE),
        _ => return None,
    })
}

/// A violation on the line that follows `before`.
fn violation(before: &[u8], message: &str, hint: Option<&str>) -> ConfigViolation {
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    ConfigViolation {
        source: Some(SettingSource::File { line }),
        message: message.to_owned(),
        hint: hint.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn errors_name_their_line_and_cause() {
        let check = |text: &str, expected: &str| {
            let found = first_error(text).expect(text).to_string();
            assert!(found.starts_with(expected), "{text:?}: {found}");
            assert!(!found.contains("secret"), "{found}");
        };
        check("stream = \"a\"\n[publisher\n", "line 2: invalid TOML");
        check("a = 1\r\nb = secret\r\n", "line 2: invalid TOML");
        check("a = 1\na = '\u{a0}' # \u{a0}", "line 2: invalid TOML");
        check(
            "a = 1\nb\u{a0}= 2\n",
            "line 2: non-breaking space (U+00A0) in column 2",
        );
        check(
            "# comment\ra = 1\r",
            "line 1: the line ends with a carriage return",
        );
        check("a = “secret”", "line 1: typographic quotation mark");
        check("a = \"secret”\n", "line 1: typographic quotation mark");
        check("a = \u{2212}1", "line 1: typographic dash");
        check(
            "\u{feff}a = 1\n\u{200b}b = 2",
            "line 2: invisible character",
        );
        assert_eq!(first_error("\u{feff}a = \"\u{a0}\" # “\r\n"), None);
    }

    #[test]
    fn other_encodings_are_named() {
        let error = |bytes| decode(bytes).unwrap_err().to_string();
        assert!(error(b"\xff\xfea\0").contains("UTF-16"));
        assert!(error(b"a = 1\n# caf\xe9").starts_with("line 2: the file is not valid UTF-8"));
    }

    #[test]
    fn random_text_is_refused_exactly_if_it_is_not_toml() {
        let alphabet: Vec<char> = "a1=\"'\\#[]. \n\r\u{a0}”\0".chars().collect();
        let mut random = StdRng::seed_from_u64(1);
        for length in (0..20).cycle().take(5_000) {
            let character = |_| alphabet[random.random_range(0..alphabet.len())];
            let text: String = (0..length).map(character).collect();
            assert_eq!(
                first_error(&text).is_some(),
                DeTable::parse(&text).is_err(),
                "{text:?}"
            );
        }
    }
}

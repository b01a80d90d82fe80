//! Finds duplicate object keys in JSON text. `jsonb` keeps only the last of them.

use std::collections::HashSet;

/// Keys are compared as written, without resolving escapes.
pub(super) fn has_duplicate_key(text: &str) -> bool {
    let mut objects: Vec<HashSet<&str>> = Vec::new();
    let (mut string_start, mut last_string) = (None, "");
    let mut bytes = text.bytes().enumerate();
    while let Some((place, byte)) = bytes.next() {
        match (byte, string_start) {
            (b'\\', Some(_)) => _ = bytes.next(),
            (b'"', Some(start)) => (string_start, last_string) = (None, &text[start..place]),
            (b'"', None) => string_start = Some(place),
            (b'{', None) => objects.push(HashSet::new()),
            (b'}', None) => _ = objects.pop(),
            (b':', None)
                if objects
                    .last_mut()
                    .is_some_and(|keys| !keys.insert(last_string)) =>
            {
                return true;
            }
            _ => {}
        }
    }
    false
}

//! Reads and writes one entry of the map, such as `public="Billing 2.0"`.

use crate::sql::quote::identifier;

/// The unquoted source and target. Spaces around a name are ignored.
pub(super) fn parse(text: &str) -> Option<(String, String)> {
    let (source, rest) = split_name(text.trim_start())?;
    let (target, rest) = split_name(rest.trim_start().strip_prefix('=')?.trim_start())?;
    rest.trim_start().is_empty().then_some((source, target))
}

/// The entry for these unquoted names.
pub(super) fn write(source: &str, target: &str) -> String {
    let [source, target] = [source, target].map(|name| match name.contains(needs_quotes) {
        true => identifier(name),
        false => name.to_owned(),
    });
    format!("{source}={target}")
}

/// A dot or a wildcard outside quotes is an attempt to map tables or several schemas.
fn needs_quotes(character: char) -> bool {
    character.is_whitespace() || "\"=.,*?".contains(character)
}

fn split_name(text: &str) -> Option<(String, &str)> {
    let mut end = 0;
    while text[end..].starts_with('"') {
        end += text[end + 1..].find('"')? + 2;
    }
    let name = if end > 0 {
        text[1..end - 1].replace("\"\"", "\"")
    } else {
        end = text.find(needs_quotes).unwrap_or(text.len());
        text[..end].to_owned()
    };
    let is_valid = !name.is_empty() && !name.contains('\0');
    is_valid.then(|| (name, &text[end..]))
}

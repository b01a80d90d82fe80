//! Reads the schemas that `init` was asked to publish from its comment in the configuration.

use serde::Deserialize;

/// The start of the comment. The rest of its line is JSON.
pub(crate) const PREFIX: &str = "# For walbraid init --print-sql: ";

#[derive(Default, Deserialize)]
#[serde(default)]
struct PublicationRequest {
    schemas: Vec<String>,
    publication: Option<String>,
}

/// Empty unless `init` has created one of these publications. Only `init` refuses a bad comment.
pub(super) fn read_requested_schemas(text: &str, publications: &[String]) -> Vec<String> {
    let json = text.lines().find_map(|line| line.strip_prefix(PREFIX));
    let request: PublicationRequest =
        serde_json::from_str(json.unwrap_or_default()).unwrap_or_default();
    if request
        .publication
        .is_some_and(|name| publications.contains(&name))
    {
        request.schemas
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_are_requested_only_for_the_publication_of_init() {
        for (json, expected) in [
            (
                r#"{"schemas":["a","b"],"owners":[],"publication":"p"}"#,
                "a b",
            ),
            (r#"{"schemas":["a"],"publication":"other"}"#, ""),
            (r#"{"schemas":["a"],"publication":null}"#, ""),
            ("broken", ""),
        ] {
            let text = format!("# A header\n{PREFIX}{json}\n");
            let found = read_requested_schemas(&text, &["p".to_owned()]);
            assert_eq!(found.join(" "), expected, "{json}");
        }
    }
}

//! Reads the kind of a described object. Releases from 0.3.0 to 0.6.0 wrote `policy` and
//! `statistics` with a prefix.

use serde::{Deserialize, Deserializer};

const PREFIX: &str = "optional ";

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let written = String::deserialize(deserializer)?;
    let kind = written.strip_prefix(PREFIX).map(str::to_owned);
    Ok(kind.unwrap_or(written))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::ddl::ObjectDescription;

    #[test]
    fn the_prefix_is_read_and_not_written() {
        for (kind, written) in [
            ("policy", "optional policy"),
            ("statistics", "optional statistics"),
            ("index", "index"),
        ] {
            let object: ObjectDescription =
                from_value(json!({ "kind": written })).expect("every other field is optional");
            assert_eq!(object.kind, kind);
            assert_eq!(json!(object)["kind"], kind);
        }
    }
}

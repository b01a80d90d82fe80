//! Writes the kind of a described object so that earlier releases skip what they cannot apply.
//!
//! A consumer of 0.2.0 knows the kinds `policy` and `statistics`, but does not read such objects on
//! the subscriber. It would create them a second time, and stop. It skips kinds that it does not
//! know, so the capture and the producer write these two with a prefix.

use serde::{Deserialize, Deserializer, Serializer};

const PREFIX: &str = "optional ";

const OPTIONAL_KINDS: [&str; 2] = ["policy", "statistics"];

pub(super) fn serialize<S: Serializer>(kind: &str, serializer: S) -> Result<S::Ok, S::Error> {
    if OPTIONAL_KINDS.contains(&kind) {
        return serializer.collect_str(&format_args!("{PREFIX}{kind}"));
    }
    serializer.serialize_str(kind)
}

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
    fn only_policies_and_statistics_are_written_with_the_prefix() {
        for (kind, written) in [
            ("policy", "optional policy"),
            ("statistics", "optional statistics"),
            ("index", "index"),
        ] {
            let object: ObjectDescription =
                from_value(json!({ "kind": written })).expect("every other field is optional");
            assert_eq!(object.kind, kind);
            assert_eq!(json!(object)["kind"], written);
        }
    }
}

//! The durable record of the schemas that a table's events have had.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use walbraid_debezium::KeyForm;

/// Releases from 0.3.0 to 0.6.0 can have stored this as the last column of a key.
const EARLIER_FORM_COLUMN: &str = "in the schema of a later release";

/// The part of a table's state that later schemas must agree with.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct TableSchemas {
    /// The columns of its events' key.
    #[serde(deserialize_with = "read_key")]
    pub(crate) key: Option<Vec<String>>,
    /// `None` until the table's first event, and in the state of an earlier release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_history: Option<KeyHistory>,
    /// The forms that the key's column of an outbox table has had. Its topics have their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) outbox_key: Vec<KeyForm>,
    /// The subjects whose next schema may be incompatible.
    #[serde(
        rename = "accepted_subjects",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub(crate) accepted: BTreeMap<String, AcceptedSubject>,
}

/// The forms that the keys in a table's topic have.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct KeyHistory {
    /// The topic's id. A topic that has been created again starts without forms.
    pub(crate) topic_id: Option<String>,
    /// The oldest comes first.
    pub(crate) forms: Vec<KeyForm>,
}

/// A subject as it was when the user accepted an incompatible schema for it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct AcceptedSubject {
    /// The id of its latest version. The acceptance lapses once the subject has a later one.
    pub(crate) latest_id: u32,
    /// Its compatibility level after the new version.
    pub(crate) level: String,
}

fn read_key<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let mut key = Option::<Vec<String>>::deserialize(deserializer)?;
    if let Some(columns) = &mut key {
        columns.pop_if(|last| last == EARLIER_FORM_COLUMN);
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_stored_column_for_an_earlier_form_is_no_part_of_the_key() {
        for stored in [json!(["id"]), json!(["id", EARLIER_FORM_COLUMN])] {
            let schemas: TableSchemas = from_value(json!({ "key": stored })).unwrap();
            assert_eq!(json!(schemas), json!({ "key": ["id"] }));
        }
    }
}

//! The durable record of the schemas that a table's events have had.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walbraid_debezium::KeyForm;

/// An exporter of 0.2.0 knows no forms, but marks a table whose stored key differs from its own.
/// This pseudo-column makes it do so wherever its keys would have other bytes.
const EARLIER_FORM_COLUMN: &str = "in the schema of a later release";

/// The part of a table's state that later schemas must agree with.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(from = "StoredSchemas", into = "StoredSchemas")]
pub(crate) struct TableSchemas {
    /// The columns of its events' key.
    pub(crate) key: Option<Vec<String>>,
    /// `None` until the table's first event, and in the state of an earlier release.
    pub(crate) key_history: Option<KeyHistory>,
    /// The forms that the key's column of an outbox table has had. Its topics have their own.
    pub(crate) outbox_key: Vec<KeyForm>,
    /// The subjects whose next schema may be incompatible.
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
    /// Whether they differ from the one form that the table's definition gives.
    pub(crate) has_earlier_form: bool,
}

/// A subject as it was when the user accepted an incompatible schema for it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct AcceptedSubject {
    /// The id of its latest version. The acceptance lapses once the subject has a later one.
    pub(crate) latest_id: u32,
    /// Its compatibility level after the new version.
    pub(crate) level: String,
}

/// [`TableSchemas`] in the state topic.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct StoredSchemas {
    key: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_history: Option<KeyHistory>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outbox_key: Vec<KeyForm>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    accepted_subjects: BTreeMap<String, AcceptedSubject>,
}

impl From<TableSchemas> for StoredSchemas {
    fn from(mut schemas: TableSchemas) -> Self {
        if let Some((key, history)) = schemas.key.as_mut().zip(schemas.key_history.as_ref()) {
            key.extend(
                history
                    .has_earlier_form
                    .then(|| EARLIER_FORM_COLUMN.to_owned()),
            );
        }
        Self {
            key: schemas.key,
            key_history: schemas.key_history,
            outbox_key: schemas.outbox_key,
            accepted_subjects: schemas.accepted,
        }
    }
}

impl From<StoredSchemas> for TableSchemas {
    fn from(mut stored: StoredSchemas) -> Self {
        if let Some(key) = &mut stored.key {
            key.pop_if(|last| *last == EARLIER_FORM_COLUMN);
        }
        Self {
            key: stored.key,
            key_history: stored.key_history,
            outbox_key: stored.outbox_key,
            accepted: stored.accepted_subjects,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_release_reads_another_key_only_if_it_would_write_other_bytes() {
        for (has_earlier_form, columns) in [(false, 1), (true, 2)] {
            let schemas = TableSchemas {
                key: Some(vec!["id".to_owned()]),
                key_history: Some(KeyHistory {
                    has_earlier_form,
                    ..KeyHistory::default()
                }),
                ..TableSchemas::default()
            };
            let stored = serde_json::to_value(&schemas).unwrap();
            assert_eq!(stored["key"].as_array().unwrap().len(), columns);
            assert_eq!(schemas, serde_json::from_value(stored).unwrap());
        }
    }
}

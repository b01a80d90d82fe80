//! A table's mark, and its fields in the table's record.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ReaderRewind;

/// Why a table's topic may not add up to the table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TableMark {
    pub(crate) kind: MarkKind,
    /// The text for the user.
    pub(crate) reason: String,
    /// The worst of all causes since the table was last unmarked.
    pub(crate) damage: MarkDamage,
    /// Whether the table's due rows were requested after the last cause.
    pub(crate) is_in_repair: bool,
    /// Set once the rows have been written, if they could not clear the mark.
    pub(crate) rewind: Option<ReaderRewind>,
}

/// The way in which readers may differ from the table.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MarkDamage {
    /// They lack rows or have old values, which the table's rows replace.
    Values,
    /// They also have keys that the table lacks, and that the topic shows.
    #[default]
    StaleKeys,
    /// They also have keys that the topic no longer shows.
    #[serde(other)]
    LostKeys,
}

/// Decides whether a later mark replaces this one.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MarkKind {
    /// The key has other columns. The reason names them, so the next change of key replaces it.
    NewKey,
    /// Any other cause, including those of later releases. The mark stays until it is cleared.
    #[default]
    #[serde(other)]
    Other,
}

/// [`TableMark`] in the state topic.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct StoredMark {
    mark: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mark_kind: Option<MarkKind>,
    /// Version 0.3.0 stores no kind. It copies the reason of a new key to this field, and leaves it
    /// there when the mark is cleared.
    #[serde(skip_serializing)]
    key_mark: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mark_damage: Option<MarkDamage>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_in_repair: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    rewind: Option<ReaderRewind>,
}

pub(super) fn serialize<S: Serializer>(
    mark: &Option<TableMark>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let stored = StoredMark {
        mark: mark.as_ref().map(|one| one.reason.clone()),
        mark_kind: mark.as_ref().map(|one| one.kind),
        key_mark: None,
        mark_damage: mark.as_ref().map(|one| one.damage),
        is_in_repair: mark.as_ref().is_some_and(|one| one.is_in_repair),
        rewind: mark.as_ref().and_then(|one| one.rewind.clone()),
    };
    stored.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<TableMark>, D::Error> {
    let stored = StoredMark::deserialize(deserializer)?;
    let kind = match stored.mark_kind {
        Some(kind) => kind,
        None if stored.key_mark == stored.mark => MarkKind::NewKey,
        None => MarkKind::Other,
    };
    Ok(stored.mark.map(|reason| TableMark {
        kind,
        reason,
        damage: stored.mark_damage.unwrap_or_default(),
        is_in_repair: stored.is_in_repair,
        rewind: stored.rewind,
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::MarkKind::{NewKey, Other};
    use super::TableMark;
    use crate::state::TableState;

    #[test]
    fn only_a_record_without_a_kind_is_judged_by_its_text() {
        for (record, expected) in [
            (json!({}), None),
            (json!({"mark": null}), None),
            (json!({"mark": null, "key_mark": "a"}), None),
            (json!({"mark": "a"}), Some(Other)),
            (json!({"mark": "a", "key_mark": "a"}), Some(NewKey)),
            (json!({"mark": "a", "key_mark": "b"}), Some(Other)),
            (
                json!({"mark": "a", "key_mark": "b", "mark_kind": "new_key"}),
                Some(NewKey),
            ),
            (
                json!({"mark": "a", "key_mark": "a", "mark_kind": "other"}),
                Some(Other),
            ),
            (json!({"mark": "a", "mark_kind": "later"}), Some(Other)),
        ] {
            let table: TableState = serde_json::from_str(&record.to_string()).unwrap();
            let found = table.mark.as_ref().map(|one| (one.kind, &*one.reason));
            assert_eq!(found, expected.map(|kind| (kind, "a")), "{record}");
        }
    }

    #[test]
    fn a_stored_mark_is_read_back_whole() {
        for kind in [NewKey, Other] {
            let reason = "a".to_owned();
            let mut table = TableState {
                mark: Some(TableMark {
                    kind,
                    reason,
                    ..TableMark::default()
                }),
                ..TableState::default()
            };
            table.schemas.key = Some(vec!["id".to_owned()]);
            assert_eq!(
                serde_json::from_str::<TableState>(&json!(table).to_string()).unwrap(),
                table
            );
        }
    }
}

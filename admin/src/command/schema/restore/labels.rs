//! Finds the enum labels that a lost schema change has renamed.
//!
//! PostgreSQL cannot drop a label. One that only the subscriber has was therefore renamed, or added
//! there. Nothing proves which, so replacing it needs the same consent as a drop.

use walbraid_catalog::{CatalogObject, ObjectId, ObjectKind};
use walbraid_schemas::sql::quote;

use crate::schema::schema_diff::SchemaComparison;

/// A label that only the subscriber has, and the publisher's label in its place.
pub(super) struct LabelRename {
    of: ObjectId,
    from: String,
    to: String,
}

impl LabelRename {
    pub(super) fn find_all(comparison: &SchemaComparison) -> Vec<Self> {
        let mut renames = Vec::new();
        for new in comparison.source.of_kind(ObjectKind::Enum) {
            let Some(old) = comparison.target.get(&new.id) else {
                continue;
            };
            let pairs = pair_labels(&read_labels(old), &read_labels(new));
            renames.extend(pairs.into_iter().map(|(from, to)| Self {
                of: new.id.clone(),
                from,
                to,
            }));
        }
        renames
    }

    /// Names the subscriber's label, for people.
    pub(super) fn describe(&self) -> String {
        let [from, to] = [&self.from, &self.to].map(|label| quote::literal(label));
        format!("label {from} of {}, which becomes {to}", self.of)
    }

    pub(super) fn to_sql(&self) -> String {
        let [from, to] = [&self.from, &self.to].map(|label| quote::literal(label));
        format!("ALTER TYPE {} RENAME VALUE {from} TO {to}", self.of.name)
    }
}

fn read_labels(object: &CatalogObject) -> Vec<String> {
    let labels = object.fact("labels").map(serde_json::from_str);
    labels.and_then(Result::ok).unwrap_or_default()
}

/// Pairs the old and new labels that lie between the same common ones. Any further new ones there
/// were added.
fn pair_labels(old: &[String], new: &[String]) -> Vec<(String, String)> {
    let old_gaps = old.split(|label| new.contains(label));
    let gaps = old_gaps.zip(new.split(|label| old.contains(label)));
    gaps.filter(|(old, new)| old.len() <= new.len())
        .flat_map(|(old, new)| old.iter().cloned().zip(new.iter().cloned()))
        .collect()
}

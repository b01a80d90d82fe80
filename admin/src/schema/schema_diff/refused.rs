//! The objects that the subscriber has refused to change, and those that must wait for them.

use std::collections::{BTreeMap, HashMap};

use walbraid_catalog::{CatalogSchema, ObjectId, ObjectKind};
use walbraid_schemas::Stop;

/// The objects that one run of `schema apply` leaves out.
#[derive(Default)]
pub(crate) struct RefusedObjects {
    /// The subscriber's errors, in order.
    pub(crate) errors: Vec<Stop>,
    /// Why each object is left out, as sentences.
    reasons: BTreeMap<ObjectId, String>,
}

impl RefusedObjects {
    pub(crate) fn blocks(&self, object: &ObjectId) -> bool {
        self.reasons.contains_key(object)
    }

    pub(crate) fn reason(&self, object: &ObjectId) -> Option<&str> {
        self.reasons.get(object).map(String::as_str)
    }

    /// Adds an object, and whatever cannot exist without the change. An object that is present,
    /// such as a schema with another owner, holds nothing back unless it is a column.
    pub(super) fn add(
        &mut self,
        object: &ObjectId,
        error: Stop,
        source: &CatalogSchema,
        target: &CatalogSchema,
    ) {
        let detail = error.detail.as_deref().unwrap_or_default();
        let reason = format!("The subscriber reports: {}. {detail}", error.message);
        self.reasons.insert(object.clone(), reason);
        self.errors.push(error);
        let holds_back = |id: &ObjectId| id.kind == ObjectKind::Column || target.get(id).is_none();
        if !holds_back(object) {
            return;
        }
        let mut dependents: HashMap<&ObjectId, Vec<&ObjectId>> = HashMap::new();
        for one in source.objects.values() {
            for need in &one.needs {
                dependents.entry(need).or_default().push(&one.id);
            }
            // CREATE TABLE includes the columns.
            if let Some(table) = one.parent.as_ref().filter(|id| target.get(id).is_none())
                && one.id.kind == ObjectKind::Column
            {
                dependents.entry(&one.id).or_default().push(table);
            }
        }
        let mut queue = vec![object];
        while let Some(needed) = queue.pop() {
            for &id in dependents.get(needed).into_iter().flatten() {
                if !self.blocks(id) {
                    self.reasons
                        .insert(id.clone(), format!("It needs {object}."));
                    queue.extend(holds_back(id).then_some(id));
                }
            }
        }
    }
}

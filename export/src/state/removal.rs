//! The tombstones that empty a state topic which cannot be deleted.
//!
//! Invariant: after them, the topic reads like a new one, both before and after its compaction.

use super::{ExportState, INVENTORY_PREFIX, OWNER_KEY, PROGRESS_KEY, SETUP_KEY, StateRecord};

impl ExportState {
    /// Follows which keys have a value, including those that this version does not know.
    pub(super) fn track_key(&mut self, key: &str, has_value: bool) {
        if !has_value {
            self.stored_keys.remove(key);
            if key.starts_with(INVENTORY_PREFIX) {
                self.forget_inventory();
            }
        } else if !self.stored_keys.contains(key) {
            self.stored_keys.insert(key.to_owned());
        }
    }

    /// Whether the topic is unused or has been emptied.
    pub(crate) fn is_empty(&self) -> bool {
        self.stored_keys.iter().all(|key| key == SETUP_KEY)
    }

    /// Whether `setup` is known to have run for the export on this cluster.
    pub(crate) fn is_set_up(&self) -> bool {
        self.stored_keys.contains(SETUP_KEY)
    }

    /// Whether an exporter or a cutover has written to the topic in a transaction.
    pub(crate) fn has_owner(&self) -> bool {
        self.stored_keys.contains(OWNER_KEY)
    }

    /// A tombstone for each key. The progress comes last, as in every commit.
    pub(crate) fn encode_removal(&self) -> Vec<StateRecord> {
        let mut keys = Vec::from_iter(self.stored_keys.iter().cloned());
        keys.sort_by_key(|key| key == PROGRESS_KEY);
        Vec::from_iter(keys.into_iter().map(|key| (key, None)))
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::inventory::{Inventory, TableName};

    use super::super::{ExportEnd, ExportRequest, encode};
    use super::*;

    fn apply_all(state: &mut ExportState, records: &[StateRecord]) {
        for (key, value) in records {
            state.apply(key, value.as_deref()).unwrap();
        }
    }

    #[test]
    fn an_emptied_topic_reads_like_a_new_one() {
        let mut written = ExportState::default();
        written.change_table(&TableName::new("public", "t"));
        written.change_route("orders", |_| {});
        let mut records = written.take_changes();
        records.extend(ExportState::encode_baseline(&Inventory::default()));
        records.extend(written.encode_seal(&ExportEnd {
            successor_topic: None,
        }));
        for key in [OWNER_KEY, "request/1", "unknown"] {
            records.push((key.to_owned(), Some(encode(&ExportRequest::Reset))));
        }
        let mut state = ExportState::default();
        apply_all(&mut state, &records);
        assert!(state.has_owner() && state.inventory().is_some());

        let tombstones = state.encode_removal();
        assert_eq!(tombstones.last().unwrap().0, PROGRESS_KEY);
        apply_all(&mut state, &tombstones);
        assert!(state.is_empty() && state.inventory().is_none() && !state.awaits_handover);
        assert!(state.progress.is_none() && state.end.is_none() && state.requests.is_empty());
        assert!(state.tables().is_empty() && state.routes().is_empty());
    }
}

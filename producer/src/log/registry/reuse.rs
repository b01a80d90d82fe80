//! Lets a claim write the schema ids of earlier claims, and registers those schemas afterwards.
//!
//! One claim has its ids from one registry, so a sample shows whether that registry has been wiped,
//! restored or replaced. If a later registration returns another id all the same, the claim ends,
//! as it does after a wipe.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join_all;
use walbraid_schemas::{Table, TableRef, fingerprint};

use super::{SchemaRegistry, WATCH_INTERVAL};

/// How many of a claim's ids are compared with the registry before any of them is used.
const SAMPLE_IDS: usize = 6;
/// The pause between the registrations of schemas that are in use already.
const AUDIT_PAUSE: Duration = Duration::from_millis(50);

impl SchemaRegistry {
    /// Accepts the ids of one earlier claim, if the registry confirms a sample of them.
    pub(crate) async fn adopt_ids(&self, tables: HashSet<TableRef>) {
        let mut tables = Vec::from_iter(tables);
        // After a wipe, this claim's own registrations can have got their old ids by chance.
        tables.retain(|table| !self.state().ids.contains_key(&table.fingerprint));
        tables.sort_unstable_by_key(|table| table.schema_id);
        let mut checks = Vec::new();
        for index in choose_sample(tables.len()) {
            checks.push(self.has_plain_schema(tables[index]));
        }
        if join_all(checks).await.contains(&false) {
            return;
        }
        let mut state = self.state();
        for table in tables {
            state.ids.insert(table.fingerprint, table.schema_id);
            state.adopted.insert(table.fingerprint);
        }
    }

    /// A schema with facts has the same fingerprint, but its facts may be out of date.
    async fn has_plain_schema(&self, reference: TableRef) -> bool {
        let Ok(Some(text)) = self.client.schema(reference.schema_id).await else {
            return false;
        };
        Table::from_avro(&text).is_ok_and(|table| {
            fingerprint::of(&table.to_avro_with_defaults()) == reference.fingerprint
                && table.find_facts(&text).is_none()
        })
    }

    /// Registers the schemas whose ids were reused. Returns when one of them gets another id.
    pub(super) async fn find_stale_id(&self) {
        let mut pause = WATCH_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            pause = WATCH_INTERVAL;
            let next = self.state().reused.pop_front();
            let Some(reused) = next else { continue };
            let response = self
                .client
                .register_table(&reused.subject, &reused.text)
                .await;
            match response {
                Ok(id) if id == reused.id => pause = AUDIT_PAUSE,
                Ok(_) => return,
                Err(_) => self.state().reused.push_back(reused),
            }
        }
    }
}

/// Evenly spaced positions among `count` sorted ids. They include the highest id, which a restored
/// backup is the most likely to lack.
fn choose_sample(count: usize) -> Vec<usize> {
    if count <= SAMPLE_IDS {
        return Vec::from_iter(0..count);
    }
    Vec::from_iter((0..SAMPLE_IDS).map(|step| step * (count - 1) / (SAMPLE_IDS - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_the_lowest_and_the_highest_id() {
        assert!(choose_sample(0).is_empty());
        assert_eq!(choose_sample(2), [0, 1]);
        assert_eq!(choose_sample(7), [0, 1, 2, 3, 4, 6]);
        assert_eq!(choose_sample(601), [0, 120, 240, 360, 480, 600]);
    }
}

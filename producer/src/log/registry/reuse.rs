//! Lets a claim write the schema ids of earlier claims, and registers those schemas afterwards.
//!
//! The registry may have been wiped, restored or edited since, so each id is read from it before
//! its first use. The later registration restores a deleted subject. If it returns another id, the
//! claim ends, as it does after a wipe.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use walbraid_kafka::registry::RegistryClient;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::{Table, TableRef};

use super::{ReusedSchema, SchemaRegistry, WATCH_INTERVAL};

/// The pause between the registrations of schemas that are in use already.
const AUDIT_PAUSE: Duration = Duration::from_millis(50);

impl SchemaRegistry {
    /// Remembers the registered ids of one earlier claim. Newer claims must come first.
    pub(crate) fn note_earlier_ids(&self, tables: HashSet<TableRef>) {
        let mut state = self.state();
        for table in tables.into_iter().filter(|table| table.schema_id >= 0) {
            let entry = state.earlier_ids.entry(table.fingerprint);
            entry.or_insert(table.schema_id);
        }
    }

    /// Whether the topic has shown an id for this table.
    pub(crate) fn has_earlier_id(&self, table: &Table) -> bool {
        let key = fingerprint::of(&table.to_avro_with_defaults());
        self.state().earlier_ids.contains_key(&key)
    }

    /// The earlier id of the schema, if the registry still has the schema under it. After a failed
    /// request, the caller's registration reports the error.
    pub(super) async fn reuse_id(
        &self,
        subject: &str,
        schema: &Arc<str>,
        table: &Table,
    ) -> Option<i32> {
        let key = fingerprint::of(schema);
        let id = self.state().earlier_ids.remove(&key)?;
        let stored = self.client()?.schema(id).await.ok()??;
        // A schema with facts has the same fingerprint, but its facts may be out of date.
        if Table::from_avro(&stored).as_ref() != Ok(table) || table.find_facts(&stored).is_some() {
            return None;
        }
        self.state().reused.push_back(ReusedSchema {
            subject: subject.to_owned(),
            text: Arc::clone(schema),
            id,
        });
        Some(id)
    }

    /// Registers the schemas whose ids were reused. Returns when one of them gets another id.
    pub(super) async fn find_stale_id(&self, client: &RegistryClient) {
        let mut pause = WATCH_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            pause = WATCH_INTERVAL;
            let next = self.state().reused.pop_front();
            let Some(reused) = next else { continue };
            let response = client.register_table(&reused.subject, &reused.text).await;
            match response {
                Ok(id) if id == reused.id => pause = AUDIT_PAUSE,
                Ok(_) => return,
                Err(_) => self.state().reused.push_back(reused),
            }
        }
    }
}

//! Writes the watcher's inventories to the first lane.
//!
//! A delta needs the id of the schema of envelope version 3. Replication does not wait long for the
//! registry to give it: the whole inventory can always be written instead.

use std::sync::Arc;
use std::time::Duration;

use walbraid_schemas::envelope::Version;

use super::ReplicationLoop;
use crate::error::ProducerFailure;
use crate::source::inventory::OutgoingInventory;

const REGISTRY_WAIT: Duration = Duration::from_secs(5);

impl ReplicationLoop<'_> {
    pub(super) async fn write_inventory(
        &mut self,
        outgoing: OutgoingInventory,
    ) -> Result<(), ProducerFailure> {
        if outgoing.delta.is_some() && self.delta_schema_id.is_none() {
            let registry = Arc::clone(&self.registry);
            let register = async {
                let answer = tokio::time::timeout(REGISTRY_WAIT, registry.envelope_of(Version::V3));
                Ok::<_, ProducerFailure>(answer.await.ok().and_then(Result::ok))
            };
            self.delta_schema_id = self.taking_reports(register).await?;
            if self.delta_schema_id.is_none() {
                tracing::info!(
                    event = "inventory_written_whole",
                    "writing the whole table inventory, because the schema registry has not \
                     registered envelope version 3"
                );
            }
        }
        let delta = outgoing.delta.as_deref().zip(self.delta_schema_id);
        let record_bytes_max = self.loop_config.record_bytes_max;
        self.lane
            .inventory(&outgoing.whole, delta, record_bytes_max)
            .await
    }
}

//! Notices a schema registry that has lost the export's schemas.
//!
//! That marks every table, so one response is not enough. The registry must answer with its own
//! error code or with another schema, list its subjects, and answer the same again after a pause.

use std::time::{Duration, Instant};

use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::topic::RECHECK_DELAY;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::StopKind;

use crate::listing::mark_lost_keys;
use crate::state::{ExportState, TableListing};

/// How often the registry is checked for a loss of its data.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// How long the export waits for the routine comparison.
const WATCH_TIMEOUT: Duration = Duration::from_millis(250);

/// Compares one registered schema with the registry from time to time.
#[derive(Default)]
pub(crate) struct RegistryWatch {
    /// The first id that was registered, the registry's text for it, and when that was compared.
    watched: Option<(i32, String, Instant)>,
}

impl RegistryWatch {
    /// Notes an id that the export has just registered.
    pub(crate) async fn note_schema(
        &mut self,
        registry: &RegistryClient,
        id: u32,
    ) -> Result<(), Failure> {
        if self.watched.is_none() {
            let text = registry.schema(id.cast_signed()).await?;
            self.watched = text.map(|text| (id.cast_signed(), text, Instant::now()));
        }
        Ok(())
    }

    /// Fails if the registry has lost its data, which makes the encoders' ids wrong. An unreachable
    /// registry is ignored, because the export needs it only for new schemas.
    pub(crate) async fn compare(
        &mut self,
        registry: &RegistryClient,
        state: &mut ExportState,
    ) -> Result<(), Failure> {
        let due = self
            .watched
            .as_mut()
            .filter(|one| one.2.elapsed() >= WATCH_INTERVAL);
        let Some((id, text, compared_at)) = due else {
            return Ok(());
        };
        *compared_at = Instant::now();
        let (id, text) = (*id, Some(text.clone()));
        let is_lost = || async { registry.schema(id).await.is_ok_and(|now| now != text) };
        if tokio::time::timeout(WATCH_TIMEOUT, is_lost()).await != Ok(true) {
            return Ok(());
        }
        // A replica that has just started may not have loaded the schema yet.
        tokio::time::sleep(RECHECK_DELAY).await;
        if registry.reach().await.is_err() || !is_lost().await {
            return Ok(());
        }
        let written = state.tables().iter().filter(|(_, one)| one.has_events);
        let listed = written.filter(|(_, one)| one.listing != TableListing::Gone);
        for table in Vec::from_iter(listed.map(|(table, _)| table.clone())) {
            mark_lost_keys(
                state,
                &table,
                "the schema registry lost the schemas of its events",
            );
        }
        let message = "schema registry has lost the export's schemas".to_owned();
        Err(Failure::transient(
            Cause::Registry,
            StopKind::RegistryIncompatible,
            message,
        ))
    }
}

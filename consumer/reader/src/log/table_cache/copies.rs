//! Resolves tables and their facts without a registry, from the copies in the topic.
//!
//! Copies are collected from the records that are read, and searched for on a miss. Facts are
//! found only under the id that was derived from them, so they are never those of another time.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use walbraid_schemas::envelope::schema_copy::{WantedSchema, has_copied_facts};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table, TableRef};

use super::Tables;
use crate::error::RetryCounter;
use crate::error::{Failure, Retry};
use crate::log::record::FetchedRecord;

const REGISTERED_HINT: &str = "The record's producer had a schema registry. Set \"registry.url\" \
                               to that registry, and restart this process.";

const LOST_HINT: &str = "If the table is unchanged since, restart the producer, change a row of \
                         the table, and restart this process. Otherwise run \"walbraid resync \
                         --all\" or, without a subscriber, \"walbraid teardown\" and \"walbraid \
                         setup\".";

impl Tables {
    /// Takes the copies out of a record, unless its schemas are read from the registry.
    pub fn collect_copies(&mut self, record: &mut FetchedRecord) {
        let is_stored = record.offset < 0;
        if self.registry.is_none() || record.is_unregistered() || is_stored {
            self.collect_headers(&std::mem::take(&mut record.schema_headers));
        }
    }

    pub(crate) fn collect_headers(&mut self, headers: &[(String, Vec<u8>)]) {
        for (name, value) in headers {
            self.recovered.offer(name, value);
        }
    }

    /// The schemas of those `tables` for which no registry is asked, with the publisher's names.
    pub async fn write_copies(
        &mut self,
        tables: &[TableRef],
        shutdown: &CancellationToken,
        metrics: &dyn RetryCounter,
    ) -> Result<Vec<String>, Failure> {
        let mut schemas = Vec::new();
        for reference in tables {
            if !self.uses_registry(reference) {
                let table = self.await_copy(reference, shutdown, metrics).await?;
                schemas.push(table.to_avro_with_defaults());
            }
        }
        Ok(schemas)
    }

    /// Makes one attempt to resolve a table, with the publisher's names. [`Self::find_facts`] then
    /// has any facts that the producer copied.
    pub(crate) async fn resolve_with_facts(
        &mut self,
        table: &TableRef,
    ) -> Result<Arc<Table>, Failure> {
        let facts_id = has_copied_facts(table).then_some(table.schema_id);
        self.resolve_copy(table, facts_id).await
    }

    pub(crate) fn find_facts(&self, table: &TableRef) -> Option<Arc<TableFacts>> {
        let facts = self
            .recovered
            .find_facts(table.schema_id, table.fingerprint);
        facts.cloned()
    }

    /// Resolves a table, with the publisher's names, and retries temporary failures.
    pub(super) async fn await_copy(
        &mut self,
        table: &TableRef,
        shutdown: &CancellationToken,
        metrics: &dyn RetryCounter,
    ) -> Result<Arc<Table>, Failure> {
        let mut retry = Retry::seen("searching the topic for a schema", self.trouble.clone());
        loop {
            let attempt = shutdown.run_until_cancelled(self.resolve_copy(table, None));
            let transient = match attempt.await.ok_or(Failure::Shutdown)? {
                Err(Failure::Transient(transient)) => transient,
                done => return done.inspect(|_| retry.worked()),
            };
            metrics.retried(transient.cause);
            let pause = tokio::time::sleep(retry.failed(&transient));
            shutdown.run_until_cancelled(pause).await;
        }
    }

    async fn resolve_copy(
        &mut self,
        table: &TableRef,
        facts_id: Option<i32>,
    ) -> Result<Arc<Table>, Failure> {
        let fingerprint = table.fingerprint;
        let wanted = WantedSchema {
            fingerprint,
            facts_id,
        };
        if !wanted.is_in(&self.recovered)
            && let Some(scan) = &self.copies
        {
            tracing::debug!(fingerprint, "searching the topic for a schema");
            let found = Box::pin(scan.find_for_record(wanted, self.position)).await;
            self.recovered
                .merge(found.map_err(walbraid_kafka::Error::retrying_login)?);
        }
        match self.recovered.get(fingerprint) {
            Some(found) if wanted.is_in(&self.recovered) => Ok(Arc::clone(found)),
            _ => Err(describe_lost(table)),
        }
    }
}

fn describe_lost(table: &TableRef) -> Failure {
    let message = format!("the topic has no copy of schema {}", table.schema_id);
    let detail = format!(
        "Its fingerprint is {}. Retention may have deleted the copy, or a mirror may have dropped \
         the records' headers.",
        table.fingerprint
    );
    let hint = if table.schema_id < 0 {
        LOST_HINT
    } else {
        REGISTERED_HINT
    };
    let stop = Stop::new(StopKind::RegistryIncompatible, message);
    Failure::Definite(stop.detail(detail).hint(hint))
}

//! Registers the schemas of the envelope and of each table, and restores them after a wipe.
//!
//! A table's schema is read back after registration: a registry that merges schemas which differ
//! only in a property (a key flag, a PostgreSQL type) would give readers the wrong one.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use walbraid_kafka::registry::{RegistryClient, RegistryOptions};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table, TableRef, envelope, fingerprint, names};

use crate::config::Config;
use crate::error::ProducerFailure;
use crate::metrics::RetryCause;

/// How long, and how often, a lagging replica is asked for a schema that was just registered.
const UNKNOWN_WAIT: Duration = Duration::from_secs(15);
const UNKNOWN_POLL: Duration = Duration::from_millis(200);

/// How often a running producer checks that the registry still has its data.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
const WATCH_RECHECK: Duration = Duration::from_secs(1);

/// The registry, as one claim uses it.
pub(crate) struct SchemaRegistry {
    client: RegistryClient,
    /// The newest schema registered under each table subject.
    registered: Mutex<HashMap<String, String>>,
}

impl SchemaRegistry {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &Config, options: &RegistryOptions) -> Result<Self, Stop> {
        Ok(Self {
            client: RegistryClient::new(&config.registry, options, &config.kafka.topic)?,
            registered: Mutex::default(),
        })
    }

    pub(crate) fn client(&self) -> &RegistryClient {
        &self.client
    }

    /// Registers the envelope's schema and returns its id.
    pub(crate) async fn envelope(&self) -> Result<i32, ProducerFailure> {
        let subject = names::envelope_subject(self.client.topic());
        Ok(self.client.register(&subject, envelope::SCHEMA).await?)
    }

    /// Registers the envelope's first schema and then that of `version`, and returns its id.
    pub(crate) async fn envelope_of(
        &self,
        version: envelope::Version,
    ) -> Result<i32, ProducerFailure> {
        let first = self.envelope().await?;
        if version == envelope::Version::V1 {
            return Ok(first);
        }
        let subject = names::envelope_subject(self.client.topic());
        Ok(self.client.register(&subject, version.schema()).await?)
    }

    /// Registers a table's schema, with its facts if there are any.
    pub(crate) async fn table(
        &self,
        table: &Table,
        facts: Option<&TableFacts>,
    ) -> Result<TableRef, ProducerFailure> {
        let subject = names::table_subject(self.client.topic(), &table.schema, &table.name);
        let plain = table.to_avro_with_defaults();
        let fingerprint = fingerprint::of(&plain);
        let schema = facts.map_or(plain, |facts| table.to_avro_with_facts(facts));
        let is_same = |text: &str| match facts {
            Some(facts) => table.find_facts(text).as_ref() == Some(facts),
            None => Table::from_avro(text).as_ref() == Ok(table),
        };
        let mut schema_id = self.client.register_table(&subject, &schema).await?;
        let mut stored = self.read_back(&subject, schema_id).await?;
        // Apicurio 3 merges the versions of a subject that differ only in `doc`, which holds the
        // facts. Released readers accept no other difference, so these facts get their own subject.
        if !is_same(&stored) && Table::from_avro(&stored).as_ref() == Ok(table) {
            let name = format!("{}_{:016X}", table.name, fingerprint::of(&schema));
            let variant = names::table_subject(self.client.topic(), &table.schema, &name);
            schema_id = self.client.register_table(&variant, &schema).await?;
            stored = self.read_back(&variant, schema_id).await?;
        }
        if !is_same(&stored) {
            let hint = "The registry must distinguish schemas that differ only in a property.";
            return Err(refuse_response("another schema", &subject, schema_id, hint));
        }
        self.registered().insert(subject, schema);
        Ok(TableRef {
            schema_id,
            fingerprint,
        })
    }

    /// Returns after the registry has lost its data and the claim's tables are registered again.
    /// The claim must then end, because its schema ids are stale. An unreachable registry is
    /// ignored: replication does not need it between schema changes.
    pub(crate) async fn watch(&self) -> ProducerFailure {
        loop {
            if self.is_wiped_after(WATCH_INTERVAL).await
                && self.is_wiped_after(WATCH_RECHECK).await
                && self.restore().await.is_ok_and(|is_restored| is_restored)
            {
                let message = "schema registry has lost the stream's schemas";
                let stop = Stop::new(StopKind::RegistryIncompatible, message);
                return ProducerFailure::Transient(RetryCause::Registry, stop);
            }
        }
    }

    async fn is_wiped_after(&self, pause: Duration) -> bool {
        tokio::time::sleep(pause).await;
        matches!(self.client.has_envelope().await, Ok(false))
    }

    /// Returns false if the envelope still looks missing, as behind a proxy that hides subjects.
    async fn restore(&self) -> Result<bool, ProducerFailure> {
        let registered = self.registered().clone();
        for (subject, schema) in &registered {
            self.client.register_table(subject, schema).await?;
        }
        self.envelope().await?;
        Ok(!self.is_wiped_after(WATCH_RECHECK).await)
    }

    fn registered(&self) -> MutexGuard<'_, HashMap<String, String>> {
        self.registered
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    async fn read_back(&self, subject: &str, id: i32) -> Result<String, ProducerFailure> {
        let since = Instant::now();
        loop {
            match self.client.schema(id).await? {
                Some(text) => return Ok(text),
                None if since.elapsed() < UNKNOWN_WAIT => tokio::time::sleep(UNKNOWN_POLL).await,
                None => break,
            }
        }
        let hint = "Check that all addresses in \"registry.url\" belong to the same registry.";
        Err(refuse_response("no schema", subject, id, hint))
    }
}

fn refuse_response(problem: &str, subject: &str, id: i32, hint: &str) -> ProducerFailure {
    let message = format!("schema registry returns {problem} for subject \"{subject}\"");
    Stop::new(StopKind::RegistryIncompatible, message)
        .detail(format!("It has just assigned id {id} to the schema."))
        .hint(hint)
        .into()
}

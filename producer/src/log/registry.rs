//! Registers the schemas of the envelope and of each table, and restores them after a wipe.
//!
//! A table's schema is read back after registration: a registry that merges schemas which differ
//! only in a property (a key flag, a PostgreSQL type) would give readers the wrong one.
//!
//! Without a registry, ids are negative and derived from the schemas, which are only in the topic.

mod reuse;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use walbraid_kafka::registry::RegistryClient;
use walbraid_schemas::avro::{fingerprint, names};
use walbraid_schemas::envelope::{self, schema_copy};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table, TableRef};

use crate::config::ProducerConfig;
use crate::error::ProducerFailure;
use crate::metrics::RetryCause;

/// How long, and how often, a lagging replica is asked for a schema that was just registered.
const UNKNOWN_WAIT: Duration = Duration::from_secs(15);
const UNKNOWN_POLL: Duration = Duration::from_millis(200);

/// How often a running producer checks that the registry still has its data.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
const WATCH_RECHECK: Duration = Duration::from_secs(1);

const CONCURRENT_REGISTRATIONS: usize = 8;

/// The registry, as one claim uses it.
pub(crate) struct SchemaRegistry {
    /// `None` if the stream has no registry.
    client: Option<RegistryClient>,
    state: Mutex<RegistryState>,
}

#[derive(Default)]
struct RegistryState {
    /// The newest schema in use under each table subject.
    registered: HashMap<String, Arc<str>>,
    /// By the fingerprint of the whole schema, including its facts.
    ids: HashMap<i64, i32>,
    /// The unchecked ids of earlier claims, with the same keys.
    earlier_ids: HashMap<i64, i32>,
    /// The schemas that are in use with such an id, until they are registered.
    reused: VecDeque<ReusedSchema>,
    has_stale_ids: bool,
}

struct ReusedSchema {
    subject: String,
    text: Arc<str>,
    id: i32,
}

impl SchemaRegistry {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &ProducerConfig) -> Result<Self, Stop> {
        Ok(Self {
            client: RegistryClient::open_optional(&config.kafka.registry, &config.kafka.topic)?,
            state: Mutex::default(),
        })
    }

    pub(crate) fn client(&self) -> Option<&RegistryClient> {
        self.client.as_ref()
    }

    /// Registers the envelope's schema and returns its id.
    pub(crate) async fn envelope(&self) -> Result<i32, ProducerFailure> {
        self.envelope_of(envelope::Version::V1).await
    }

    /// Registers the envelope's first schema and then that of `version`, and returns its id.
    pub(crate) async fn envelope_of(
        &self,
        version: envelope::Version,
    ) -> Result<i32, ProducerFailure> {
        let Some(client) = &self.client else {
            return Ok(-version.number().cast_signed());
        };
        let subject = names::envelope_subject(client.topic());
        let first = client.register(&subject, envelope::SCHEMA).await?;
        if version == envelope::Version::V1 {
            return Ok(first);
        }
        Ok(client.register(&subject, version.schema()).await?)
    }

    /// Whether [`Self::table`] needs no request.
    pub(crate) fn has_id(&self, table: &Table, facts: Option<&TableFacts>) -> bool {
        let key = fingerprint::of(&write_schema(table, facts));
        self.client.is_none() || self.state().ids.contains_key(&key)
    }

    /// Registers tables of different names concurrently. It starts no more after an error, which
    /// [`Self::table`] meets again when the stream reaches that table.
    pub(crate) async fn register_ahead(&self, tables: &[(Table, Option<TableFacts>)]) {
        let mut running = FuturesUnordered::new();
        for (table, facts) in tables {
            running.push(self.table(table, facts.as_ref()));
            if running.len() >= CONCURRENT_REGISTRATIONS
                && matches!(running.next().await, Some(Err(_)))
            {
                break;
            }
        }
        while running.next().await.is_some() {}
    }

    /// Registers a table's schema, with its facts if there are any, unless its id is known.
    pub(crate) async fn table(
        &self,
        table: &Table,
        facts: Option<&TableFacts>,
    ) -> Result<TableRef, ProducerFailure> {
        let schema: Arc<str> = write_schema(table, facts).into();
        let key = fingerprint::of(&schema);
        let fingerprint = facts.map_or(key, |_| fingerprint::of(&table.to_avro_with_defaults()));
        let Some(client) = &self.client else {
            return Ok(TableRef {
                schema_id: schema_copy::derive_id(key),
                fingerprint,
            });
        };
        let subject = names::table_subject(client.topic(), &table.schema, &table.name);
        let mut known = self.state().ids.get(&key).copied();
        if known.is_none() {
            known = self.reuse_id(&subject, &schema, table).await;
        }
        let schema_id = match known {
            Some(id) => id,
            None => request_id(client, &subject, &schema, table, facts).await?,
        };
        let mut state = self.state();
        state.ids.insert(key, schema_id);
        state.registered.insert(subject, schema);
        Ok(TableRef {
            schema_id,
            fingerprint,
        })
    }

    /// Returns when the claim must end, because its schema ids are stale. An unreachable registry
    /// is ignored: replication does not need it between schema changes.
    pub(crate) async fn watch(&self) -> ProducerFailure {
        let Some(client) = &self.client else {
            return std::future::pending().await;
        };
        tokio::select! {
            () = self.restore_after_wipe(client) => {}
            () = Box::pin(self.find_stale_id(client)) => {}
        }
        self.state().has_stale_ids = true;
        let message = "schema registry has lost the stream's schemas";
        let stop = Stop::new(StopKind::RegistryIncompatible, message);
        ProducerFailure::Transient(RetryCause::Registry, stop)
    }

    /// Whether [`Self::watch`] has returned.
    pub(crate) fn has_stale_ids(&self) -> bool {
        self.state().has_stale_ids
    }

    /// Returns after the registry has lost its data and the claim's tables are registered again.
    async fn restore_after_wipe(&self, client: &RegistryClient) {
        loop {
            if is_wiped_after(client, WATCH_INTERVAL).await
                && is_wiped_after(client, WATCH_RECHECK).await
                && self
                    .restore(client)
                    .await
                    .is_ok_and(|is_restored| is_restored)
            {
                return;
            }
        }
    }

    /// Returns false if the envelope still looks missing, as behind a proxy that hides subjects.
    async fn restore(&self, client: &RegistryClient) -> Result<bool, ProducerFailure> {
        let registered = self.state().registered.clone();
        for (subject, schema) in &registered {
            client.register_table(subject, schema).await?;
        }
        self.envelope().await?;
        Ok(!is_wiped_after(client, WATCH_RECHECK).await)
    }

    fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn request_id(
    client: &RegistryClient,
    subject: &str,
    schema: &str,
    table: &Table,
    facts: Option<&TableFacts>,
) -> Result<i32, ProducerFailure> {
    let is_same = |text: &str| match facts {
        Some(facts) => table.find_facts(text).as_ref() == Some(facts),
        None => Table::from_avro(text).as_ref() == Ok(table),
    };
    let mut schema_id = client.register_table(subject, schema).await?;
    let mut stored = read_back(client, subject, schema_id).await?;
    // Apicurio 3 merges the versions of a subject that differ only in `doc`, which holds the
    // facts. Released readers accept no other difference, so these facts get their own subject.
    if !is_same(&stored) && Table::from_avro(&stored).as_ref() == Ok(table) {
        let name = format!("{}_{:016X}", table.name, fingerprint::of(schema));
        let variant = names::table_subject(client.topic(), &table.schema, &name);
        schema_id = client.register_table(&variant, schema).await?;
        stored = read_back(client, &variant, schema_id).await?;
    }
    if !is_same(&stored) {
        let hint = "The registry must distinguish schemas that differ only in a property.";
        return Err(refuse_response("another schema", subject, schema_id, hint));
    }
    Ok(schema_id)
}

async fn read_back(
    client: &RegistryClient,
    subject: &str,
    id: i32,
) -> Result<String, ProducerFailure> {
    let since = Instant::now();
    loop {
        match client.schema(id).await? {
            Some(text) => return Ok(text),
            None if since.elapsed() < UNKNOWN_WAIT => tokio::time::sleep(UNKNOWN_POLL).await,
            None => break,
        }
    }
    let hint = "Check that all addresses in \"registry.url\" belong to the same registry.";
    Err(refuse_response("no schema", subject, id, hint))
}

async fn is_wiped_after(client: &RegistryClient, pause: Duration) -> bool {
    tokio::time::sleep(pause).await;
    matches!(client.has_envelope().await, Ok(false))
}

fn write_schema(table: &Table, facts: Option<&TableFacts>) -> String {
    match facts {
        Some(facts) => table.to_avro_with_facts(facts),
        None => table.to_avro_with_defaults(),
    }
}

fn refuse_response(problem: &str, subject: &str, id: i32, hint: &str) -> ProducerFailure {
    let message = format!("schema registry returns {problem} for subject \"{subject}\"");
    Stop::new(StopKind::RegistryIncompatible, message)
        .detail(format!("It has just assigned id {id} to the schema."))
        .hint(hint)
        .into()
}

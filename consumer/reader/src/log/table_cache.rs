//! Resolves schema ids to tables, verifies them by fingerprint, and caches them.
//!
//! An unreachable registry is retried indefinitely. A registry that lost its data does not know an
//! id, or has given it to another schema. The fingerprint is then searched for in the topic's
//! schema copies and in its subjects at the same time; the consumer stops only if both fail.
//!
//! A negative id, and any id without a registry, is resolved from the copies alone.
//!
//! The fingerprint covers the publisher's names. The schema map is applied after it was checked.

mod copies;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lru::LruCache;
use tokio_util::sync::CancellationToken;
use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::topic::SchemaScan;
use walbraid_kafka::topic::TopicConfig;
use walbraid_schemas::envelope::schema_copy::{Collector, PartPosition};
use walbraid_schemas::envelope::{TableRef, Version};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::process::CACHED_TABLES_MAX;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};
use walbraid_schemas::table::Table;

use crate::error::RetryCounter;
use crate::error::{Cause, Failure, Retry, Trouble};

/// How long an unknown id is retried, since a registry replica may lag.
const UNKNOWN_WAIT: Duration = Duration::from_secs(15);

/// During this time, a login that has never worked counts as a configuration error.
const STARTUP: Duration = Duration::from_secs(60);

/// How many schemas are requested at a time, ahead of their use, and how long that may take.
const AHEAD_REQUESTS_MAX: usize = 16;
const AHEAD_TIMEOUT: Duration = Duration::from_secs(2);

const LOST_HINT: &str = "Check that \"registry.url\" and \"registry.context\" are the producer's. \
                         If the registry lost its data, restore it from a backup. If the table's \
                         definition is unchanged, you can instead restart the producer, change a \
                         row of the table, and restart the consumer.";

/// The tables that the topic's records refer to.
pub struct Tables {
    registry: Option<RegistryClient>,
    copies: Option<SchemaScan>,
    /// The part being resolved; a search of the topic starts there.
    position: Option<PartPosition>,
    schema_map: SchemaMap,
    /// The tables as `schema_map` names them.
    tables: LruCache<TableRef, Arc<Table>>,
    /// The copies that were read or searched for, with the publisher's names.
    recovered: Collector,
    envelopes: Vec<i32>,
    trouble: Trouble,
    created: Instant,
    has_logged_in: AtomicBool,
    has_warned: bool,
}

impl Tables {
    /// An empty cache that falls back on `copies`, and names the tables by `schema_map`.
    pub fn new(
        config: &TopicConfig,
        copies: Option<SchemaScan>,
        schema_map: SchemaMap,
    ) -> Result<Self, Failure> {
        Ok(Self {
            registry: RegistryClient::open_optional(&config.registry, &config.topic)
                .map_err(Failure::Definite)?,
            copies,
            position: None,
            schema_map,
            tables: LruCache::sparse(CACHED_TABLES_MAX),
            recovered: Collector::default(),
            envelopes: Vec::new(),
            trouble: Trouble::default(),
            created: Instant::now(),
            has_logged_in: AtomicBool::new(false),
            has_warned: false,
        })
    }

    /// Reports retries through `trouble`.
    #[must_use]
    pub fn seen(mut self, trouble: Trouble) -> Self {
        self.trouble = trouble;
        self
    }

    /// Notes which part is being resolved. Stored prepared transactions have no position.
    pub fn set_position(&mut self, position: Option<PartPosition>) {
        self.position = position;
    }

    /// Whether a registry is asked for this table.
    pub(crate) fn uses_registry(&self, table: &TableRef) -> bool {
        self.find_registry(table.schema_id).is_some()
    }

    fn find_registry(&self, id: i32) -> Option<&RegistryClient> {
        self.registry.as_ref().filter(|_| id >= 0)
    }

    /// Whether records framed with this id are known to be envelopes.
    pub fn is_envelope(&self, id: i32) -> bool {
        self.envelopes.contains(&id)
    }

    /// Resolves a table, retrying temporary failures.
    pub async fn get(
        &mut self,
        wanted: &TableRef,
        shutdown: &CancellationToken,
        metrics: &dyn RetryCounter,
    ) -> Result<Arc<Table>, Failure> {
        if let Some(table) = self.tables.get(wanted) {
            return Ok(Arc::clone(table));
        }
        let published = match self.recovered.get(wanted.fingerprint).cloned() {
            Some(table) => table,
            None if !self.uses_registry(wanted) => {
                self.await_copy(wanted, shutdown, metrics).await?
            }
            None => {
                let load = shutdown.run_until_cancelled(self.load(wanted, metrics));
                load.await.ok_or(Failure::Shutdown)??
            }
        };
        Ok(self.keep(*wanted, published))
    }

    /// Resolves the tables that are cached, that are in `copies`, or that the registry returns at
    /// the first attempt. The others, and all errors, are left to [`Self::get`].
    pub async fn resolve_available(
        &mut self,
        wanted: &[TableRef],
        mut copies: Collector,
    ) -> Vec<(TableRef, Arc<Table>)> {
        let mut missing = wanted.to_vec();
        missing.retain(|one| {
            self.tables.peek(one).is_none() && self.find_copy(one, &copies).is_none()
        });
        for group in missing.chunks(AHEAD_REQUESTS_MAX) {
            let mut requests = Vec::new();
            for table in group {
                if let Some(registry) = self.find_registry(table.schema_id) {
                    requests.push(self.request(registry.schema(table.schema_id)));
                }
            }
            let replies = tokio::time::timeout(AHEAD_TIMEOUT, try_join_all(requests)).await;
            let Ok(Ok(schemas)) = replies else { break };
            // The collector finds a table by its fingerprint, so a reused id does no harm.
            for schema in schemas.iter().flatten() {
                copies.add(schema);
            }
        }
        let mut found = Vec::new();
        for reference in wanted {
            if let Some(table) = self.tables.peek(reference) {
                found.push((*reference, Arc::clone(table)));
            } else if let Some(published) = self.find_copy(reference, &copies) {
                found.push((*reference, self.keep(*reference, published)));
            }
        }
        found
    }

    fn find_copy(&self, wanted: &TableRef, copies: &Collector) -> Option<Arc<Table>> {
        let copy = copies.get(wanted.fingerprint);
        copy.or(self.recovered.get(wanted.fingerprint)).cloned()
    }

    fn keep(&mut self, reference: TableRef, published: Arc<Table>) -> Arc<Table> {
        let table = OnPublisher::new(published).rename(&self.schema_map);
        self.tables.put(reference, Arc::clone(&table));
        table
    }

    /// Fails unless records framed with this id are envelopes that this version can read. A record
    /// that `is_read`, meaning that it was decoded, proves that even if the registry lost the id.
    pub async fn check_envelope(
        &mut self,
        id: i32,
        is_read: bool,
        shutdown: &CancellationToken,
        metrics: &dyn RetryCounter,
    ) -> Result<(), Failure> {
        if self.find_registry(id).is_none() {
            // The version header has been checked, and the caller reports an undecodable record.
            self.envelopes.push(id);
            return Ok(());
        }
        let wait = if is_read {
            Duration::ZERO
        } else {
            UNKNOWN_WAIT
        };
        let schema = shutdown
            .run_until_cancelled(self.schema(id, wait, metrics))
            .await;
        let schema = schema.ok_or(Failure::Shutdown)??;
        if !is_read && schema.as_deref().and_then(Version::of_schema).is_none() {
            let message =
                format!("schema {id} of the registry is not the envelope of this version");
            let stop = Stop::new(StopKind::RegistryIncompatible, message)
                .hint("Upgrade the consumer to the producer's version of walbraid.");
            return Err(Failure::Definite(stop));
        }
        self.envelopes.push(id);
        Ok(())
    }

    async fn load(
        &mut self,
        wanted: &TableRef,
        metrics: &dyn RetryCounter,
    ) -> Result<Arc<Table>, Failure> {
        if let Some(schema) = self
            .schema(wanted.schema_id, Duration::ZERO, metrics)
            .await?
            && let Ok(table) = Table::from_avro(&schema)
            && table.fingerprints().contains(&wanted.fingerprint)
        {
            return Ok(Arc::new(table));
        }
        let (found, is_copy) = tokio::select! {
            Ok(Some(found)) = self.search_topic(wanted, metrics) => (found, true),
            found = self.search_registry(wanted, metrics) => match found {
                Ok(found) => (found, false),
                // The first search was interrupted, or a copy may have been written since.
                Err(failure) => (self.search_topic(wanted, metrics).await?.ok_or(failure)?, true),
            },
        };
        self.recovered.merge(found);
        if is_copy && !std::mem::replace(&mut self.has_warned, true) {
            let id = wanted.schema_id;
            tracing::warn!(
                event = "schema_recovered",
                "schema {id} is missing from the registry; using its copy in the topic"
            );
        }
        self.recovered
            .get(wanted.fingerprint)
            .cloned()
            .ok_or_else(|| lost(wanted))
    }

    async fn search_topic(
        &self,
        wanted: &TableRef,
        metrics: &dyn RetryCounter,
    ) -> Result<Option<Collector>, Failure> {
        let Some(copies) = &self.copies else {
            return Ok(None);
        };
        let retry = Retry::new("searching the topic for a schema");
        let found = until_done(retry, metrics, || async {
            let near = self.position.map_or(i64::MAX, |part| part.offset);
            let found = copies.find(wanted.fingerprint, near).await;
            found.map_err(|error| error.retrying_login().into())
        });
        Ok(Some(found.await?).filter(|found| found.get(wanted.fingerprint).is_some()))
    }

    /// Waits for the id to appear, and then looks for the schema under other ids.
    async fn search_registry(
        &self,
        wanted: &TableRef,
        metrics: &dyn RetryCounter,
    ) -> Result<Collector, Failure> {
        let mut found = Collector::default();
        if let Some(schema) = self.schema(wanted.schema_id, UNKNOWN_WAIT, metrics).await? {
            found.add(&schema);
        }
        if found.get(wanted.fingerprint).is_some() {
            return Ok(found);
        }
        let registry = self.registry.as_ref().ok_or_else(|| lost(wanted))?;
        let list = || self.request(registry.table_subjects());
        for subject in until_done(self.retry(), metrics, list).await?.names {
            let read = || self.request(registry.schemas_of(&subject));
            for schema in until_done(self.retry(), metrics, read).await? {
                found.add(&schema);
            }
        }
        found.get(wanted.fingerprint).ok_or_else(|| lost(wanted))?;
        Ok(found)
    }

    /// The schema with this id, or `None` if the id is still unknown after `wait`.
    async fn schema(
        &self,
        id: i32,
        wait: Duration,
        metrics: &dyn RetryCounter,
    ) -> Result<Option<String>, Failure> {
        let Some(registry) = self.find_registry(id) else {
            return Ok(None);
        };
        let started = Instant::now();
        until_done(self.retry(), metrics, || async {
            match self.request(registry.schema(id)).await? {
                None if started.elapsed() < wait => Err(Failure::transient(
                    Cause::Registry,
                    StopKind::RegistryUnreachable,
                    format!("schema {id} is not in the registry"),
                )),
                schema => Ok(schema),
            }
        })
        .await
    }

    async fn request<T>(
        &self,
        response: impl Future<Output = Result<T, walbraid_kafka::Error>>,
    ) -> Result<T, Failure> {
        let response = response.await;
        let is_running = self
            .has_logged_in
            .fetch_or(response.is_ok(), Ordering::Relaxed)
            || self.created.elapsed() > STARTUP;
        response.map_err(|error| match is_running {
            true => error.retrying_login().into(),
            false => error.into(),
        })
    }

    fn retry(&self) -> Retry {
        Retry::seen("reading a schema from the registry", self.trouble.clone())
    }
}

async fn until_done<T, F: Future<Output = Result<T, Failure>>>(
    mut retry: Retry,
    metrics: &dyn RetryCounter,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    loop {
        let transient = match attempt().await {
            Err(Failure::Transient(transient)) => transient,
            done => return done.inspect(|_| retry.worked()),
        };
        metrics.retried(transient.cause);
        tokio::time::sleep(retry.failed(&transient)).await;
    }
}

fn lost(wanted: &TableRef) -> Failure {
    let TableRef {
        schema_id,
        fingerprint,
    } = wanted;
    let message = format!("schema {schema_id} is in neither the registry nor the topic");
    let detail = format!("No schema has the fingerprint {fingerprint}.");
    Failure::Definite(
        Stop::new(StopKind::RegistryIncompatible, message)
            .detail(detail)
            .hint(LOST_HINT),
    )
}

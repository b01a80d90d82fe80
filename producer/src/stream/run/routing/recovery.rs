//! Rebuilds the router's write history from the topic while a claim starts.
//!
//! A task reads the tails of the lanes, their schemas and the publisher's keys, and replays them.
//! The claim's first link waits for it. The time limits apply only once that link has arrived.
//! No failure ends the claim: what could not be read leaves longer waits between the lanes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_decode::route::{KEYS_MAX_DEFAULT, LaneTail, ReplaySummary, Router};
use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::topic::SchemaScan;
use walbraid_schemas::envelope::lanes::{Layout, Rules};
use walbraid_schemas::envelope::schema_copy::Collector;
use walbraid_schemas::{Lsn, Table, TableRef};

use super::RoutingState;
use crate::claim::plan::ClaimPlan;
use crate::claim::steps::{ClaimPreflight, ClaimSteps, PlacedClaim};
use crate::config::Publisher;
use crate::log::backlog::{self, ClaimedLaneEnd, GroupOffsets, TailReader};
use crate::log::properties;
use crate::log::registry::SchemaRegistry;
use crate::source::keys::KeyCatalog;
use walbraid_kafka::topic::TopicConfig;

/// How long after the claim the first link waits for the group's offsets.
const OFFSETS_LIMIT: Duration = Duration::from_millis(150);
/// The same for the records and for their definitions, if no lane is known to be behind.
const QUICK_LIMITS: [Duration; 2] = [Duration::from_millis(220), Duration::from_millis(280)];
/// The same if a lane is behind.
const BACKLOG_LIMITS: [Duration; 2] = [Duration::from_secs(8), Duration::from_secs(10)];

const CONCURRENT_SCHEMA_REQUESTS: usize = 8;

/// The inputs of routing that are collected before the claim.
pub(crate) struct RoutingPlan {
    rules: Rules,
    publisher: Publisher,
    kafka: TopicConfig,
    /// By lane: the first retained offset.
    first_offsets: Vec<i64>,
    /// `None` before the stream's first claim.
    committed: Option<oneshot::Receiver<GroupOffsets>>,
}

impl RoutingPlan {
    /// Requests the group's offsets, so that they arrive while the lanes are claimed.
    pub(super) fn new(steps: &ClaimSteps<'_>, plan: &ClaimPlan) -> Self {
        let config = steps.config;
        let group = config.kafka.group_id.clone();
        let windows = plan.survey.windows.iter();
        Self {
            rules: plan.rules.clone(),
            publisher: config.publisher.clone(),
            kafka: config.kafka.clone(),
            first_offsets: windows.map(|window| window.offsets.start).collect(),
            committed: (plan.layout.rules_fingerprint != 0)
                .then(|| backlog::request_offsets(&config.kafka, &group, plan.lanes)),
        }
    }

    /// Starts routing for a claim. `None` if it writes a single lane.
    pub(crate) fn start(
        self,
        preflight: &ClaimPreflight,
        placed: &PlacedClaim,
    ) -> Option<RoutingState> {
        let layout = placed.writer_config.layout?;
        let last_links = placed.lanes.iter().map(|lane| lane.previous_end_lsn);
        let last_link_lsn = last_links.max().unwrap_or(placed.confirmed);
        let mut state = RoutingState::new(layout, self.rules.clone(), last_link_lsn);
        let Some(committed) = self.committed.filter(|_| last_link_lsn > layout.since_lsn) else {
            return Some(state);
        };
        let lanes = placed.lanes.iter().zip(self.first_offsets);
        let lanes = lanes.map(|(lane, first_offset)| ClaimedLaneEnd {
            offsets: first_offset..lane.last_offset,
            last_link_lsn: lane.previous_end_lsn,
        });
        let identity = placed.writer_config.identity;
        let reader = TailReader::new(&preflight.reader, identity, layout, lanes.collect());
        let is_needed = CancellationToken::new();
        let task = RecoveryTask {
            layout,
            rules: self.rules,
            last_link_lsn,
            horizon: placed.horizon,
            publisher: self.publisher,
            kafka: self.kafka,
            registry: Arc::clone(&preflight.registry),
            started: Instant::now(),
            is_needed: is_needed.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(task.run(reader, committed));
        state.recovery = Some(HistoryRecovery { tasks, is_needed });
        Some(state)
    }
}

/// A recovery in progress. Dropping it ends the task.
pub(super) struct HistoryRecovery {
    tasks: JoinSet<Option<(Router, KeyCatalog)>>,
    is_needed: CancellationToken,
}

impl HistoryRecovery {
    /// The router with the recovered history, and the catalog that it has used.
    pub(super) async fn finish(mut self) -> Option<(Router, KeyCatalog)> {
        self.is_needed.cancel();
        self.tasks.join_next().await?.ok()?
    }
}

struct RecoveryTask {
    layout: Layout,
    rules: Rules,
    last_link_lsn: Lsn,
    horizon: Lsn,
    publisher: Publisher,
    kafka: TopicConfig,
    registry: Arc<SchemaRegistry>,
    started: Instant,
    is_needed: CancellationToken,
}

impl RecoveryTask {
    async fn run(
        self,
        reader: TailReader,
        committed: oneshot::Receiver<GroupOffsets>,
    ) -> Option<(Router, KeyCatalog)> {
        let recovered = self.recover(reader, committed).await;
        let (router, catalog, summary) = recovered
            .inspect_err(|reason| {
                tracing::info!(
                    event = "routing_keys_lost",
                    "recovered no keys from the topic, because {reason}; new transactions wait \
                     for all lanes to reach {}",
                    self.last_link_lsn
                );
            })
            .ok()?;
        let bases = (0..).zip(&summary.bases);
        let bases: Vec<_> = bases
            .map(|(lane, lsn)| format!("{lane} at {lsn}"))
            .collect();
        tracing::info!(
            event = "routing_keys_recovered",
            "recovered the keys of {} transactions from the topic in {} ms; new transactions wait \
             for their dependencies, and for lanes {}",
            summary.links,
            self.started.elapsed().as_millis(),
            bases.join(", ")
        );
        Some((router, catalog))
    }

    async fn recover(
        &self,
        mut reader: TailReader,
        committed: oneshot::Receiver<GroupOffsets>,
    ) -> Result<(Router, KeyCatalog, ReplaySummary), &'static str> {
        if let Some(Ok(committed)) = self.within(OFFSETS_LIMIT, committed).await
            && !committed.is_empty()
        {
            let finding = reader.find_backlog(&committed, self.layout.since_lsn);
            self.within(BACKLOG_LIMITS[0], finding).await;
        }
        let [records_limit, limit] = match reader.has_backlog() {
            true => BACKLOG_LIMITS,
            false => QUICK_LIMITS,
        };
        let read_tails = async {
            self.within(records_limit, reader.read()).await;
            let copies = reader.take_copies();
            let tails = reader.into_tails();
            let mut schemas = self.read_schemas(&tails, limit).await;
            schemas.extend(self.read_copies(&tails, copies, limit).await);
            (tails, schemas)
        };
        let read_keys = self.within(limit, KeyCatalog::read_named(&self.publisher));
        let ((tails, schemas), keys) = tokio::join!(read_tails, read_keys);
        if schemas.is_empty() {
            return Err("no recent rows and schemas could be read");
        }
        let keys = keys.and_then(Result::ok);
        let (catalog, keys) = keys.ok_or("the publisher's keys could not be read in time")?;
        let tables = schemas.into_iter().filter_map(|(fingerprint, table)| {
            let oid = keys.oids.get(&(table.schema.clone(), table.name.clone()))?;
            Some((fingerprint, (*oid, table)))
        });
        let tables = tables.collect();
        let (rules, horizon) = (self.rules.clone(), self.horizon);
        let mut router = Router::new(self.layout, rules, self.last_link_lsn, KEYS_MAX_DEFAULT);
        let replaying = tokio::task::spawn_blocking(move || {
            router.set_catalog(keys.tables);
            let summary = router.replay(tails, tables, horizon);
            (router, catalog, summary)
        });
        replaying.await.map_err(|_| "the replay failed")
    }

    /// The definitions of the tables in `tails` by fingerprint, as far as the registry has them.
    async fn read_schemas(&self, tails: &[LaneTail], limit: Duration) -> HashMap<i64, Table> {
        let references: HashSet<TableRef> = tails.iter().flat_map(LaneTail::tables).collect();
        let requests = stream::iter(references).map(|reference| self.read_schema(reference));
        let responses = requests.buffer_unordered(CONCURRENT_SCHEMA_REQUESTS);
        let responses: Vec<_> = responses.take_until(self.expire(limit)).collect().await;
        responses.into_iter().flatten().collect()
    }

    async fn read_schema(&self, reference: TableRef) -> Option<(i64, Table)> {
        let text = self
            .find_registry(reference)?
            .schema(reference.schema_id)
            .await;
        let table = Table::from_avro(&text.ok()??).ok()?;
        // A registry that has lost its data reuses ids.
        let is_same = table.fingerprints().contains(&reference.fingerprint);
        is_same.then_some((reference.fingerprint, table))
    }

    fn find_registry(&self, reference: TableRef) -> Option<&RegistryClient> {
        self.registry.client().filter(|_| reference.schema_id >= 0)
    }

    /// The definitions that no registry can give, from `copies` or from earlier in their lanes.
    async fn read_copies(
        &self,
        tails: &[LaneTail],
        mut copies: Collector,
        limit: Duration,
    ) -> HashMap<i64, Table> {
        let mut partitions: HashMap<i64, i32> = HashMap::new();
        for (partition, tail) in (0..).zip(tails) {
            let wanted = tail
                .tables()
                .filter(|one| self.find_registry(*one).is_none());
            partitions.extend(wanted.map(|one| (one.fingerprint, partition)));
        }
        self.within(limit, self.scan_lanes(&partitions, &mut copies))
            .await;
        let find = |fingerprint| Some((fingerprint, Table::clone(copies.get(fingerprint)?)));
        partitions.into_keys().filter_map(find).collect()
    }

    /// Searches for each missing fingerprint from the end of its partition, until a search fails.
    async fn scan_lanes(
        &self,
        partitions: &HashMap<i64, i32>,
        copies: &mut Collector,
    ) -> Option<()> {
        for (&fingerprint, &partition) in partitions {
            if copies.get(fingerprint).is_none() {
                let config = properties::reader(&self.kafka).ok()?;
                let scan = SchemaScan::new(config, &self.kafka.topic, partition);
                copies.merge(scan.find(fingerprint, i64::MAX).await.ok()?);
            }
        }
        Some(())
    }

    async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.expire(limit) => None,
        }
    }

    /// Returns once a link is waiting and the claim is older than `limit`.
    async fn expire(&self, limit: Duration) {
        self.is_needed.cancelled().await;
        tokio::time::sleep_until(self.started + limit).await;
    }
}

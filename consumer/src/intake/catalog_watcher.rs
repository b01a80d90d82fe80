//! Maps tables to the subscriber's relations, and notices when those relations change.
//!
//! Mappings are cached. Every second, the watcher compares each relation's fingerprint with the
//! one that it was read with, and forgets the mappings of those that differ.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{TryFutureExt, try_join};
use tokio::time::Instant;
use tokio_postgres::types::Oid;
use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::{Target, ValueType};
use walbraid_reader::config::{Apply, Config, Options};
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::envelope::TableRef;
use walbraid_schemas::table::Table;
use walbraid_subscriber::conflicts;
use walbraid_subscriber::database::{catalog, target};

use crate::intake::catalog_session::CatalogSession;
use crate::intake::index_watch::IndexWatch;
use crate::intake::relation_cache::RelationCache;
use crate::intake::skipped::SkippedTableLog;
use crate::table_sync::OtherWriters;
use crate::table_sync::gate::ParkedTables;

/// How often the catalog is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The settings that affect how tables are mapped.
pub(crate) struct TableRules {
    /// Whether conflict keys are needed.
    with_keys: bool,
    /// The tables, as `schema.table`, that are declared safe for parallel apply.
    parallel_safe: Vec<String>,
    pub(super) options: Arc<Options>,
    pub(super) truncate_cascade: bool,
    /// Set if the subscriber's schema can hold conflicts.
    conflict_config: Option<Arc<Config>>,
}

impl TableRules {
    pub(crate) fn new(apply: &Apply, options: &Arc<Options>, has_peers: bool) -> Self {
        Self {
            options: Arc::clone(options),
            truncate_cascade: apply.truncate_cascade,
            with_keys: apply.workers.most() > 1 || has_peers,
            parallel_safe: apply.parallel_safe.clone(),
            conflict_config: None,
        }
    }
}

/// A mapping, and the relation and fingerprint by which it is watched.
struct WatchedTarget {
    target: Target,
    watch: Option<(Oid, String)>,
}

/// The mapper's view of the subscriber's catalog.
pub(crate) struct CatalogWatcher {
    pub(super) session: CatalogSession,
    /// When [`Self::check`] is due.
    pub(super) due_at: Instant,
    pub(super) rules: TableRules,
    /// The other writers, and when they were read. They are forgotten with each new mapping.
    pub(super) writers: Option<(OtherWriters, Instant)>,
    relations: RelationCache,
    parked: ParkedTables,
    indexes: IndexWatch,
    skipped: SkippedTableLog,
}

impl CatalogWatcher {
    pub(crate) fn new(session: CatalogSession, rules: TableRules) -> Self {
        Self {
            session,
            due_at: Instant::now(),
            rules,
            writers: None,
            relations: RelationCache::default(),
            parked: ParkedTables::default(),
            indexes: IndexWatch::default(),
            skipped: SkippedTableLog::default(),
        }
    }

    /// Connects while the workers do, so that the first table does not wait for that.
    pub(crate) async fn connect_early(&mut self) {
        self.session.open_early().await;
    }

    /// Sets the tables whose changes the next epoch parks.
    pub(crate) fn set_parked(&mut self, parked: ParkedTables) {
        self.relations.forget_parked(&parked);
        self.parked = parked;
    }

    /// Gives each table its conflict handling from now on.
    pub(crate) fn detect_conflicts(&mut self, config: Arc<Config>) {
        if self.rules.conflict_config.replace(config).is_none() {
            self.relations.forget();
        }
    }

    /// Forgets everything that was read, because the tables or the server may have changed.
    pub(crate) fn forget_relations(&mut self) {
        self.relations.forget();
        self.session.reset();
    }

    /// Forgets the mappings, because a schema change is applied.
    pub(super) fn forget_mappings(&mut self) {
        self.relations.forget();
    }

    /// The cached mapping of a table.
    pub(super) fn cached(&self, table: &TableRef) -> Option<&Target> {
        self.relations.get(table)
    }

    /// Increases whenever mappings that were returned earlier become outdated.
    pub(super) fn change_count(&self) -> u64 {
        self.relations.changes()
    }

    /// Maps a table and caches the result. Waits for a subscriber that is unreachable.
    pub(super) async fn map_table(
        &mut self,
        reference: TableRef,
        table: &Arc<Table>,
        stop: &CancellationToken,
    ) -> Result<Target, Failure> {
        let mut retry = self.session.start_retry("reading the subscriber's catalog");
        let WatchedTarget { target, watch } = loop {
            let attempt = in_time(self.session.answer_limit, self.read_table(table));
            let outcome = stop.run_until_cancelled(attempt).await;
            let finished = self.session.finish_attempt(outcome, &mut retry, stop);
            if let Some(read) = finished.await? {
                break read;
            }
        };
        if target.as_ref().is_ok_and(|mapped| mapped.is_excluded()) {
            self.skipped.report(table, &self.rules.options);
        }
        self.relations.insert(reference, target.clone(), watch);
        self.writers = None;
        Ok(target)
    }

    async fn read_table(&mut self, table: &Arc<Table>) -> Result<WatchedTarget, Failure> {
        let session = self.session.take().await?;
        if self.rules.conflict_config.is_some() {
            conflicts::track_before_use(&session, &self.rules.options, table).await?;
        }
        let read = match self.parked.map(&session, table).await? {
            Some(mapped) => WatchedTarget {
                target: Ok(Arc::new(mapped)),
                watch: None,
            },
            None => self.read_relation(&session, table).await?,
        };
        self.session.put_back(session);
        Ok(read)
    }

    /// Reads a relation and its fingerprint in one snapshot. The next check sees any later change.
    async fn read_relation(
        &self,
        session: &catalog::Session,
        table: &Arc<Table>,
    ) -> Result<WatchedTarget, Failure> {
        // Joined requests are sent in their order, and share a round trip.
        let run = |sql: &'static str| session.batch_execute(sql).err_into::<Failure>();
        let begin = run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
        let read = catalog::read(session, &table.schema, &table.name);
        let ((), mut found) = try_join(begin, read).await?;
        let mut watch = None;
        if let Some(relation) = &mut found {
            let oid = relation.oid;
            let keys = async {
                if self.rules.with_keys {
                    catalog::add_keys(session, relation).await?;
                }
                Ok(())
            };
            let ((), mut seen) = try_join(keys, session.fingerprints(&[oid])).await?;
            let name = format!("{}.{}", table.schema, table.name);
            relation.keys.declared_safe = self.rules.parallel_safe.contains(&name);
            // Without a fingerprint, the relation is read again after the first check.
            watch = Some((oid, seen.remove(&oid).unwrap_or_default()));
        }
        let types: Vec<_> = table.columns.iter().map(ValueType::published).collect();
        let options = &self.rules.options;
        let target = target::map(session, options, table, &types, found.map(Arc::new)).await?;
        // This may read after the COMMIT. The fingerprint is older, so no change goes unnoticed.
        let handling = async {
            if let (Some(config), Ok(mapped)) = (&self.rules.conflict_config, &target)
                && !mapped.is_parking()
                && !mapped.is_excluded()
            {
                conflicts::set_handling(session, config, options, mapped).await?;
            }
            Ok(())
        };
        try_join(handling, run("COMMIT")).await?;
        Ok(WatchedTarget { target, watch })
    }

    /// Forgets the relations that have changed, and returns whether there were any. After an error,
    /// the next check tries again on a new session.
    pub(super) async fn check(&mut self, stop: &CancellationToken) -> Result<bool, Failure> {
        self.relations.forget_work_tables(&self.rules.options);
        let watched = self.relations.watched();
        if watched.is_empty() {
            return Ok(false);
        }
        let limit = self.session.answer_limit;
        let read = async {
            let session = self.session.take().await?;
            let seen = session.fingerprints(&watched).await?;
            self.indexes.check(&session, &self.relations).await;
            self.session.put_back(session);
            Ok(seen)
        };
        let outcome = stop.run_until_cancelled(in_time(limit, read)).await;
        let changed = match outcome.ok_or(Failure::Shutdown)? {
            Ok(seen) => self.relations.compare(&seen),
            Err(failure) => {
                let message = failure.into_stop().message;
                tracing::debug!(message, "could not read the subscriber's catalog");
                0
            }
        };
        if changed > 0 {
            tracing::info!(
                event = "tables_reloaded",
                changed,
                "table definitions changed on the subscriber; reloading"
            );
        }
        Ok(changed > 0)
    }

    /// Makes the next check due after the usual interval.
    pub(super) fn schedule_check(&mut self) {
        self.due_at = Instant::now() + CHECK_INTERVAL;
    }
}

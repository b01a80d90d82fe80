//! Maps tables to the subscriber's relations, and notices when those relations change.
//!
//! Mappings are cached with their relation's version. Every second, the watcher verifies the
//! versions of the relations in use. Any other is verified when a record needs it, and so is every
//! relation after a replicated schema change.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{TryFutureExt, join3, try_join, try_join_all};
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::{MappingError, Target, ValueType};
use walbraid_apply::table::relation::Relation;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::envelope::TableRef;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::Table;
use walbraid_subscriber::config::{Apply, ConsumerConfig, ReplicationSettings};
use walbraid_subscriber::conflicts;
use walbraid_subscriber::database::catalog::{
    self, ReaderState, RelationVersion, Session, TruncateScope,
};
use walbraid_subscriber::database::target;
use walbraid_subscriber::sequences::rows::MappedDefinition;
use walbraid_subscriber::store::table_sync::filled;

use crate::intake::catalog_session::CatalogSession;
use crate::intake::index_watch::IndexWatch;
use crate::intake::relation_cache::RelationCache;
use crate::intake::schema_guard::SchemaGuard;
use crate::intake::skipped::SkippedTableLog;
use crate::table_sync::OtherWriters;
use crate::table_sync::gate::ParkedTables;

/// How often the catalog is checked for changes.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Awaits the future `$read` again after each temporary error, and yields its result. It is a
/// macro because each attempt needs a new mutable borrow of the watcher.
macro_rules! retry_read {
    ($watcher:ident, $stop:ident, $read:expr) => {{
        let mut retry = ($watcher.session).start_retry("reading the subscriber's catalog");
        loop {
            let attempt = in_time($watcher.session.answer_limit, $read);
            let outcome = $stop.run_until_cancelled(attempt).await;
            let finished = $watcher.session.finish_attempt(outcome, &mut retry, $stop);
            if let Some(result) = finished.await.transpose() {
                break result;
            }
        }
    }};
}

/// The settings that affect how tables are mapped.
pub(crate) struct TableRules {
    /// Whether conflict keys are needed.
    with_keys: bool,
    /// The tables, as `schema.table`, that are declared safe for parallel apply.
    parallel_safe: Vec<String>,
    pub(super) replication: Arc<ReplicationSettings>,
    pub(super) truncate_cascade: bool,
    /// Set if the subscriber's schema can hold conflicts.
    conflict_config: Option<Arc<ConsumerConfig>>,
}

impl TableRules {
    pub(crate) fn new(
        apply: &Apply,
        replication: &Arc<ReplicationSettings>,
        has_peers: bool,
    ) -> Self {
        Self {
            replication: Arc::clone(replication),
            truncate_cascade: apply.truncate_cascade,
            with_keys: apply.workers.most() > 1 || has_peers,
            parallel_safe: apply.parallel_safe.clone(),
            conflict_config: None,
        }
    }
}

/// A mapping, and the relation and version by which it is watched.
struct WatchedTarget {
    target: Target,
    watch: Option<(Oid, String)>,
}

/// The queries of a periodic check.
pub(super) struct RelationCheck {
    used: BTreeSet<Oid>,
    /// The tables whose indexes are due for a check.
    indexed: Option<Vec<Oid>>,
    replication: Arc<ReplicationSettings>,
}

/// The result of a [`RelationCheck`].
#[derive(Default)]
pub(super) struct RelationReply {
    versions: HashMap<Oid, Option<String>>,
    hidden_indexes: Option<Vec<Row>>,
    has_reader: bool,
}

impl RelationCheck {
    pub(super) async fn send(self, session: &Session) -> Result<RelationReply, Failure> {
        if self.used.is_empty() {
            return Ok(RelationReply::default());
        }
        let versions = catalog::read_versions(session, &self.used);
        let indexes = IndexWatch::read_hidden(session, self.indexed);
        let readers = ReaderState::read(session, &self.replication);
        let (versions, hidden_indexes, readers) = join3(versions, indexes, readers).await;
        Ok(RelationReply {
            versions: versions?,
            hidden_indexes,
            has_reader: readers?.has_reader,
        })
    }
}

/// The mapper's view of the subscriber's catalog.
pub(crate) struct CatalogWatcher {
    pub(super) session: CatalogSession,
    /// From then on, nothing is mapped until the next check is finished.
    pub(super) due_at: Instant,
    pub(super) rules: TableRules,
    /// The other writers, and when they were read. They are forgotten with each new mapping.
    pub(super) writers: Option<(OtherWriters, Instant)>,
    pub(super) schemas: SchemaGuard,
    relations: RelationCache,
    parked: ParkedTables,
    indexes: IndexWatch,
    skipped: SkippedTableLog,
}

impl CatalogWatcher {
    pub(crate) fn new(session: CatalogSession, rules: TableRules, schemas: SchemaGuard) -> Self {
        Self {
            session,
            due_at: Instant::now(),
            rules,
            writers: None,
            schemas,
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
        self.relations.forget_provisional(|_| true);
        if parked.exceeds(&self.parked) {
            self.relations.forget_parked(&parked);
        }
        self.parked = parked;
    }

    /// Gives each table its conflict handling from now on.
    pub(crate) fn detect_conflicts(&mut self, config: Arc<ConsumerConfig>) {
        if self.rules.conflict_config.replace(config).is_none() {
            self.relations.forget();
        }
    }

    /// Forgets everything that was read, because the tables or the server may have changed.
    pub(crate) fn forget_relations(&mut self) {
        self.relations.forget();
        self.session.reset();
    }

    /// Has each mapping verified before its next use, because a schema change is applied. The
    /// engine must be idle.
    pub(super) fn doubt_mappings(&mut self) {
        self.relations.doubt_all();
        self.writers = None;
    }

    /// The cached mapping of a table, unless it must be verified first.
    pub(super) fn cached(&mut self, table: &TableRef) -> Option<Target> {
        self.relations.get(table)
    }

    /// Whether the table has a mapping, verified or not.
    pub(super) fn has_mapping(&self, table: &TableRef) -> bool {
        self.relations.contains(table)
    }

    /// Increases whenever mappings that are still in use become outdated.
    pub(super) fn change_count(&self) -> u64 {
        self.relations.changes()
    }

    /// Verifies the cached mappings of `tables`. Waits for a subscriber that is unreachable.
    pub(super) async fn verify_tables(
        &mut self,
        tables: &[TableRef],
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let relations = self.relations.list_unverified(tables);
        if relations.is_empty() {
            return Ok(());
        }
        let versions = retry_read!(self, stop, async {
            let session = self.session.take().await?;
            let versions = catalog::read_versions(&session, &relations).await?;
            self.session.put_back(session);
            Ok(versions)
        })?;
        self.relations.compare(&versions);
        Ok(())
    }

    /// The scope of each relation's TRUNCATE. Waits for a subscriber that is unreachable.
    pub(super) async fn read_scopes(
        &mut self,
        relations: &[Arc<Relation>],
        stop: &CancellationToken,
    ) -> Result<Vec<Arc<TruncateScope>>, Failure> {
        let with_keys = self.rules.with_keys;
        retry_read!(self, stop, async {
            let session = self.session.take().await?;
            let scopes = TruncateScope::read_all(&session, relations, with_keys).await?;
            self.session.put_back(session);
            Ok(scopes)
        })
    }

    /// Maps a table and caches the result. Waits for a subscriber that is unreachable.
    pub(super) async fn map_table(
        &mut self,
        reference: TableRef,
        table: &Arc<Table>,
        scope: Option<&TruncateScope>,
        stop: &CancellationToken,
    ) -> Result<Target, Failure> {
        let WatchedTarget { target, watch } =
            retry_read!(self, stop, self.read_table(table, scope))?;
        if target.as_ref().is_ok_and(|mapped| mapped.is_excluded()) {
            self.skipped.report(table, &self.rules.replication);
        }
        self.relations.insert(reference, target.clone(), watch);
        self.writers = None;
        Ok(target)
    }

    /// Makes one attempt to map tables ahead of their records, and returns those that it has
    /// cached. The others, and all errors of mapping, are left to [`Self::map_table`].
    pub(super) async fn map_group(
        &mut self,
        group: &[(TableRef, Arc<Table>)],
    ) -> Result<Vec<MappedDefinition>, Failure> {
        let session = self.session.take().await?;
        let ordinary = self.select_ordinary(&session, group).await?;
        let tables = Vec::from_iter(ordinary.iter().map(|(_, table)| Arc::clone(table)));
        if self.rules.conflict_config.is_some() {
            for table in &tables {
                conflicts::track_before_use(&session, &self.rules.replication, table).await?;
            }
        }
        let versions = catalog::find_versions(&session, &list_names(&tables)).await?;
        let found = Box::pin(self.read_relations(&session, &tables, &versions, None)).await?;
        self.session.put_back(session);
        self.writers = None;
        let mut cached = Vec::new();
        for ((reference, table), read) in ordinary.into_iter().zip(found) {
            if let Ok(mapped) = &read.target
                && !mapped.is_excluded()
            {
                cached.push(((reference, mapped.id()), table));
                self.relations
                    .insert(reference, read.target.clone(), read.watch);
            }
        }
        Ok(cached)
    }

    /// The tables that are in an admitted schema, and for which [`ParkedTables::map`] has no work.
    async fn select_ordinary(
        &mut self,
        session: &Session,
        group: &[(TableRef, Arc<Table>)],
    ) -> Result<Vec<(TableRef, Arc<Table>)>, Failure> {
        let replication = &self.rules.replication;
        let mut tables = Vec::new();
        let mut names = Vec::new();
        for (reference, table) in group {
            if self.parked.id(table).is_some() || replication.excludes(&table.schema, &table.name) {
                continue;
            }
            let name = TableName::new(&*table.schema, &*table.name);
            let refusal = Box::pin(self.schemas.refuse_table(session, &name, replication)).await?;
            if refusal.is_none() && self.schemas.admits(&table.schema, replication) {
                tables.push((*reference, Arc::clone(table)));
                names.push(name);
            }
        }
        if replication.snapshot.initial {
            let found = filled::check_filled(session, &self.schemas.stream, &names).await?;
            let mut is_filled = found.into_iter();
            tables.retain(|_| is_filled.next() == Some(true));
        }
        Ok(tables)
    }

    async fn read_table(
        &mut self,
        table: &Arc<Table>,
        scope: Option<&TruncateScope>,
    ) -> Result<WatchedTarget, Failure> {
        let session = self.session.take().await?;
        let name = TableName::new(&*table.schema, &*table.name);
        let refusal = self
            .schemas
            .refuse_table(&session, &name, &self.rules.replication);
        if let Some(stop) = Box::pin(refusal).await? {
            self.session.put_back(session);
            return Ok(WatchedTarget {
                target: Err(Arc::new(MappingError::SchemaUnavailable(Box::new(stop)))),
                watch: None,
            });
        }
        if self.rules.conflict_config.is_some() {
            conflicts::track_before_use(&session, &self.rules.replication, table).await?;
        }
        let version = async {
            match self.parked.id(table) {
                Some(_) => Ok(None),
                None => catalog::find_version(&session, &table.schema, &table.name).await,
            }
        };
        let read = match try_join(self.parked.map(&session, table), version).await? {
            (Some(mapped), _) => WatchedTarget {
                target: Ok(Arc::new(mapped)),
                watch: None,
            },
            (None, version) => {
                let versions = [version];
                let tables = std::slice::from_ref(table);
                Box::pin(self.read_relations(&session, tables, &versions, scope))
                    .await?
                    .remove(0)
            }
        };
        self.session.put_back(session);
        Ok(read)
    }

    /// Reads relations in one snapshot. `versions` are older, so the next check sees any change.
    async fn read_relations(
        &self,
        session: &Session,
        tables: &[Arc<Table>],
        versions: &[Option<RelationVersion>],
        scope: Option<&TruncateScope>,
    ) -> Result<Vec<WatchedTarget>, Failure> {
        // Joined requests are sent in their order, and share a round trip.
        let run = |sql: &'static str| session.batch_execute(sql).err_into::<Failure>();
        let begin = run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
        let names = list_names(tables);
        let ((), mut found) = try_join(begin, catalog::read_all_for_rows(session, &names)).await?;
        let keys = async {
            if !self.rules.with_keys {
                return Ok(());
            }
            let mut relations = Vec::new();
            for (relation, version) in found.iter_mut().zip(versions) {
                let may_fire = version.as_ref().is_none_or(|one| one.has_firing_keys());
                relations.extend(relation.as_mut().map(|relation| (relation, may_fire)));
            }
            catalog::add_row_keys(session, relations).await
        };
        let ((), confirmed) = try_join(keys, catalog::confirm_versions(session, versions)).await?;
        let mut mappings = Vec::new();
        for (table, relation) in tables.iter().zip(found) {
            mappings.push(self.map_relation(session, table, relation, &confirmed, scope));
        }
        let targets = try_join_all(mappings).await?;
        // This may read after the COMMIT. The versions are older, so no change goes unnoticed.
        let handling = async {
            let Some(config) = &self.rules.conflict_config else {
                return Ok(());
            };
            let mut written =
                Vec::from_iter(targets.iter().filter_map(|one| one.target.as_deref().ok()));
            written.retain(|mapped| !mapped.is_parking() && !mapped.is_excluded());
            conflicts::set_handling_of_all(session, config, &self.rules.replication, &written).await
        };
        try_join(handling, run("COMMIT")).await?;
        Ok(targets)
    }

    async fn map_relation(
        &self,
        session: &Session,
        table: &Arc<Table>,
        mut found: Option<Relation>,
        confirmed: &HashMap<Oid, String>,
        scope: Option<&TruncateScope>,
    ) -> Result<WatchedTarget, Failure> {
        let mut watch = None;
        if let Some(relation) = &mut found {
            // Without a version, the relation is read again after the first check.
            let version = confirmed.get(&relation.oid).cloned().unwrap_or_default();
            watch = Some((relation.oid, version));
            let name = format!("{}.{}", table.schema, table.name);
            relation.keys.declared_safe = self.rules.parallel_safe.contains(&name);
            if let Some(scope) = scope {
                scope.apply_to(relation);
            }
        }
        let types: Vec<_> = table.columns.iter().map(ValueType::published).collect();
        let replication = &self.rules.replication;
        let mut target =
            target::map(session, replication, table, &types, found.map(Arc::new)).await?;
        if let Some(mapped) = target.as_mut().ok().and_then(Arc::get_mut) {
            mapped.trim_relation();
        }
        Ok(WatchedTarget { target, watch })
    }

    /// A check's reply is valid only while this has the value from the time of its preparation.
    pub(super) fn revision(&self) -> u64 {
        self.relations.revision()
    }

    /// The check of the relations in use.
    pub(super) fn prepare_check(&mut self) -> RelationCheck {
        let used = self.relations.list_used();
        let indexed = self.indexes.list_due(&used);
        RelationCheck {
            used,
            indexed,
            replication: Arc::clone(&self.rules.replication),
        }
    }

    /// Verifies the checked relations. Returns whether a mapping that a record holds is outdated.
    pub(super) fn finish_check(&mut self, reply: &RelationReply) -> bool {
        let replication = &self.rules.replication;
        // A work table that the subscriber lacked may have been created in the meantime.
        self.relations.forget_provisional(|target| {
            target.as_ref().is_ok_and(|mapped| {
                mapped.is_excluded()
                    && !replication.excludes(&mapped.table().schema, &mapped.table().name)
            })
        });
        if let Some(rows) = &reply.hidden_indexes {
            self.indexes.report(rows, &self.relations);
        }
        for oid in reply.versions.keys() {
            for mapped in self.relations.list_mapped(*oid) {
                mapped.set_has_reader(reply.has_reader);
            }
        }
        let change_count = self.change_count();
        self.relations.start_period();
        let changed = self.relations.compare(&reply.versions);
        if changed > 0 {
            tracing::info!(
                event = "tables_reloaded",
                changed,
                "table definitions changed on the subscriber; reloading"
            );
        }
        self.change_count() != change_count
    }
}

fn list_names(tables: &[Arc<Table>]) -> Vec<TableName> {
    let name = |table: &Arc<Table>| TableName::new(&*table.schema, &*table.name);
    tables.iter().map(name).collect()
}

//! Compares the schemas of both servers, for `schema`, `setup` and `cutover`.
//!
//! The publisher's description is translated where it is read, so all names are the subscriber's.

mod executor;
mod local;
mod other_streams;
mod owners;
mod position;
mod public_schema;
mod reader;
mod refused;
mod shared;
mod sharing;
pub(crate) mod survey;
mod table_sync;
mod translation;
mod uncompared;
pub(crate) mod value_types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio_postgres::error::SqlState;
use tokio_postgres::{Row, SimpleQueryMessage};
use walbraid_catalog::{
    CatalogSchema, LocalRules, MigrationPlan, ObjectId, ObjectKind, OwnerSubstitutions,
    ReplicatedTable, SchemaDifference, SchemaScope, StepTiming, compare, find_respellings,
};
use walbraid_consumer::table_sync::OtherWriters;
use walbraid_producer::source::facts::facts;
use walbraid_producer::source::publication;
use walbraid_schemas::inventory::{EXCLUSIONS, STREAM_TABLES, TableName};
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams;

pub use self::executor::{CopyPolicy, StepExecutor};
use self::other_streams::OtherStreamRoles;
use self::owners::OwnerComparison;
pub(crate) use self::owners::OwnerPolicy;
pub(crate) use self::position::SchemaPosition;
use self::public_schema::PublicSchemaRules;
pub(crate) use self::refused::RefusedObjects;
use self::sharing::{CommonObjects, SchemaHolder, SubscriberSharing};
pub use self::survey::DifferenceWatcher;
use self::translation::QuoteRemover;
pub(crate) use self::translation::UntranslatedObject;
pub(crate) use self::translation::read_translator;
pub use self::uncompared::PARTLY_EQUAL;
pub(crate) use self::uncompared::UncomparedObject;
use crate::config::Config;
use crate::servers::publisher::scope::PublishedScope;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

/// With these settings, both servers print and read a definition alike.
const SETTINGS: &str = "
SET jit = off; SET max_parallel_workers_per_gather = 0; SET IntervalStyle = postgres;
SET extra_float_digits = 3; SET bytea_output = hex; SET lc_monetary = 'C'; SET xmloption = content;
SET standard_conforming_strings = on; SET check_function_bodies = off; SET row_security = off;
SET client_min_messages = error";

/// The published tables with a row filter or column list. PostgreSQL 14 has neither, so the view is
/// read as JSON. A generated column counts as published.
const PARTIAL_TABLES: &str = "
SELECT schemaname::text, tablename::text, is_filtered, ARRAY(
    SELECT attname::text FROM pg_attribute
    WHERE attrelid = relid AND attnum > 0 AND NOT attisdropped
      AND (attgenerated = '' AND NOT listed ? attname::text OR excluded ? attname::text)),
          is_archive
FROM (SELECT schemaname, tablename, relid, excluded,
             bool_and(to_jsonb(t) ->> 'rowfilter' IS NOT NULL) AS is_filtered,
             max(to_jsonb(t) ->> 'attnames')::jsonb AS listed,
             NOT (bool_or(pubdelete) AND bool_or(pubtruncate)) AS is_archive
      FROM %s t JOIN pg_publication USING (pubname)
      WHERE relid = target GROUP BY 1, 2, 3, 4) published";

/// The tables that the stream excludes or a publication excepts, with their partitions.
const EXCEPTED_TABLES: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT prrelid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
    WHERE pubname = ANY ($1) AND to_jsonb(r) ->> 'prexcept' = 'true'
    UNION SELECT key::oid FROM jsonb_each({exclusions}) WHERE value = 'true'
    UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
SELECT nspname::text, relname::text
FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace";

/// The session's role, and the roles that may apply streams.
const WRITERS: &str = "
SELECT quote_ident(current_user)
UNION
SELECT quote_ident(pg_get_userbyid(a.grantee))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, aclexplode(c.relacl) a
WHERE n.nspname = 'walbraid' AND c.relname = 'lanes' AND a.privilege_type = 'UPDATE'";

/// The errors that say nothing about whether the subscriber can create a probe's object.
const INTERRUPTIONS: [SqlState; 3] = [
    SqlState::LOCK_NOT_AVAILABLE,
    SqlState::QUERY_CANCELED,
    SqlState::T_R_DEADLOCK_DETECTED,
];

/// Sessions on both servers, and the publisher's description.
pub struct SchemaComparer {
    pub publisher: Session,
    pub subscriber: Session,
    pub(crate) published: PublishedScope,
    pub(crate) schema_map: SchemaMap,
    sharing: SubscriberSharing,
    /// Present with a schema map.
    quotes: Option<Arc<QuoteRemover>>,
    /// Whether this is a reverse stream, whose subscriber is the application's first server.
    pub(crate) is_way_back: bool,
    /// The publisher's description as it was first read.
    source: Option<CatalogSchema>,
    /// Whether that description belongs to a WAL position, so that no later call may replace it.
    is_pinned: bool,
    pub(crate) scope: SchemaScope,
    pub(crate) owner_policy: OwnerPolicy,
    /// The subscriber's tables that also hold another writer's rows.
    shared: BTreeSet<TableName>,
    /// The objects that were left out only because they may be another stream's. Each is a phrase
    /// with the reason, and the object or its table.
    unattributed: BTreeSet<(String, ObjectId)>,
}

/// The facts about the servers by which two descriptions are reduced to what is compared.
struct ReductionRules {
    /// `None` if the role cannot read them.
    writers: Option<OtherWriters>,
    owners: OwnerComparison,
    public_schema: PublicSchemaRules,
    other_roles: OtherStreamRoles,
    keyless_tables: BTreeSet<TableName>,
    local: LocalRules,
}

/// Both descriptions, reduced to what is compared.
pub struct SchemaComparison {
    pub source: CatalogSchema,
    pub target: CatalogSchema,
    pub(crate) owners: OwnerSubstitutions,
    /// The extra objects that affect no replicated row, but that a migration may have dropped.
    pub(crate) harmless: BTreeSet<ObjectId>,
    common: CommonObjects,
    quotes: Option<Arc<QuoteRemover>>,
}

impl SchemaComparison {
    pub fn differences(&self) -> Vec<SchemaDifference> {
        let mut differences = compare(&self.source, &self.target);
        if let Some(quotes) = &self.quotes {
            differences.iter_mut().for_each(|one| quotes.simplify(one));
        }
        differences
    }

    /// Fails if the stream needs an object that another stream uses with another definition.
    pub(crate) fn refuse_collision(&self) -> Result<(), Stop> {
        self.common.refuse_collision(&self.source)
    }

    /// Once no statement is left to run, the plan names every difference that remains.
    pub fn plan(&self, allows_drop: bool) -> MigrationPlan {
        let mut plan = MigrationPlan::new(&self.source, &self.target, allows_drop);
        self.common.withhold(&mut plan);
        for id in self.owners.unresolved.keys() {
            // Otherwise the plan has a statement for the owner.
            if (self.source.get(id)).is_some_and(|one| one.fact("owner").is_none()) {
                let remedy = self.find_owner_remedy(id);
                plan.left.extend(remedy.map(|text| (id.clone(), text)));
            }
        }
        if (plan.steps.iter()).all(|step| step.timing == StepTiming::Cutover) {
            let stepped = plan.steps.iter().map(|step| &step.object);
            let named = BTreeSet::from_iter(stepped.chain(plan.left.iter().map(|(id, _)| id)));
            let mut remaining = self.differences();
            remaining.retain(|one| !named.contains(&one.object));
            let remedy = "Change it on the subscriber yourself; `walbraid schema diff` shows how.";
            let remaining = remaining.into_iter();
            plan.left
                .extend(remaining.map(|one| (one.object, remedy.to_owned())));
        }
        plan
    }
}

impl SchemaComparer {
    pub async fn open(config: &Config, application: &str) -> Result<Self, Stop> {
        let publisher = session::publisher(config, application).await?;
        let subscriber = session::subscriber(config, application).await?;
        let schema_map = config.schema_map().clone();
        // Each version has its own keywords, which a name must be quoted for. A translation must
        // tell names from keywords.
        let quotes_all = publisher.server_version().major != subscriber.server_version().major
            || !schema_map.is_empty();
        let settings = format!("{SETTINGS}; SET quote_all_identifiers = {quotes_all}");
        publisher.run(&settings).await?;
        subscriber.run(&settings).await?;
        require_publications(config, &publisher).await?;
        let (published, scope) = read_scope(config, &publisher, &subscriber).await?;
        let is_way_back = streams::is_reversal(&subscriber, &config.stream).await?;
        let sharing = SubscriberSharing::read(config, &publisher, &subscriber).await?;
        let mut quotes = None;
        if !schema_map.is_empty() {
            quotes = Some(Arc::new(QuoteRemover::read(&subscriber).await?));
        }
        Ok(Self {
            publisher,
            subscriber,
            source: None,
            is_pinned: false,
            published,
            schema_map,
            sharing,
            quotes,
            is_way_back,
            scope,
            owner_policy: OwnerPolicy::Accept,
            shared: BTreeSet::new(),
            unattributed: BTreeSet::new(),
        })
    }

    /// Forgets the publisher's description, and reads again what is published.
    pub(crate) async fn refresh(&mut self, config: &Config) -> Result<(), Stop> {
        self.source = None;
        self.is_pinned = false;
        self.unattributed.clear();
        (self.published, self.scope) =
            read_scope(config, &self.publisher, &self.subscriber).await?;
        self.sharing = SubscriberSharing::read(config, &self.publisher, &self.subscriber).await?;
        Ok(())
    }

    /// Describes the subscriber as it is now, and the publisher as it was at the first call.
    pub async fn compare(&mut self, config: &Config) -> Result<SchemaComparison, Stop> {
        let (source, target) = self.describe().await?;
        self.source = Some(source.clone());
        self.reduce(config, source, target).await
    }

    /// Like [`Self::compare`], but keeps no copy of the publisher's description for a later call.
    pub async fn compare_once(&mut self, config: &Config) -> Result<SchemaComparison, Stop> {
        let (source, target) = self.describe().await?;
        self.reduce(config, source, target).await
    }

    /// Like [`SchemaComparison::refuse_collision`]. It compares only if that can fail.
    pub(crate) async fn refuse_collision(&mut self, config: &Config) -> Result<(), Stop> {
        if !self.sharing.has_maps() || !self.sharing.has_other_streams() {
            return Ok(());
        }
        self.compare(config).await?.refuse_collision()
    }

    fn majors(&self) -> [i32; 2] {
        [&self.publisher, &self.subscriber].map(|one| one.server_version().major.cast_signed())
    }

    pub async fn describe(&mut self) -> Result<(CatalogSchema, CatalogSchema), Stop> {
        let (kept, [first, second]) = (self.source.take(), self.majors());
        if self.is_pinned {
            self.source.clone_from(&kept);
        }
        let lowest = first.min(second);
        let source = async {
            if let Some(source) = kept {
                return Ok(source);
            }
            let translator = self.read_translator().await?;
            let source = reader::describe(&self.publisher, lowest, Some(&translator)).await;
            source.or_stop("publisher")
        };
        let target = reader::describe(&self.subscriber, lowest, None);
        let (source, target) = tokio::join!(source, target);
        Ok((source?, target.or_stop("subscriber")?))
    }

    async fn read_rules(&self, config: &Config) -> Result<ReductionRules, Stop> {
        Ok(ReductionRules {
            writers: self.read_writers(config).await?,
            owners: self.read_owner_rules(config).await?,
            public_schema: PublicSchemaRules::read(self).await?,
            other_roles: OtherStreamRoles::read(self).await?,
            keyless_tables: other_streams::list_keyless_tables(self).await?,
            local: self.read_local_rules(config).await?,
        })
    }

    async fn reduce(
        &mut self,
        config: &Config,
        source: CatalogSchema,
        target: CatalogSchema,
    ) -> Result<SchemaComparison, Stop> {
        let rules = self.read_rules(config).await?;
        self.reduce_with(config, &rules, source, target).await
    }

    async fn reduce_with(
        &mut self,
        config: &Config,
        rules: &ReductionRules,
        mut source: CatalogSchema,
        mut target: CatalogSchema,
    ) -> Result<SchemaComparison, Stop> {
        let schemas = source.of_kind(ObjectKind::Schema);
        let published = BTreeSet::from_iter(schemas.map(|one| one.schema.clone()));
        for schema in [&source, &target] {
            let names = schema
                .of_kind(ObjectKind::Schema)
                .map(|one| one.schema.as_str());
            let whole = names.chain([""]).filter(|name| {
                let holder = self.sharing.find_holder(name, published.contains(*name));
                holder != SchemaHolder::Others && self.published.covers_schema(name)
            });
            self.scope.whole_schemas.extend(whole.map(str::to_owned));
            let tables = schema
                .of_kind(ObjectKind::Table)
                .filter_map(|one| one.table_name());
            self.scope
                .excluded
                .extend(tables.filter(|TableName { schema, name, .. }| {
                    config.consumer.replication.excludes(schema, name)
                        || config.consumer.replication.skips_work_table(schema, name)
                }));
        }
        let mut replicated = BTreeSet::new();
        if let Some(writers) = &rules.writers {
            self.omit_foreign(config, writers, &source, &target);
            let tables = writers.list_replicated(&config.consumer.replication);
            replicated.extend(tables.into_iter().map(|(table, _)| table));
        }
        let used = self.sharing.list_used(&target, &replicated);
        self.sharing.place_extensions(&mut source);
        translation::compare_dependencies(&mut source, &mut target);
        rules.other_roles.omit_grants(&mut source);
        rules.other_roles.omit_grants(&mut target);
        other_streams::ignore_added_identities(&rules.keyless_tables, &source, &mut target);
        self.scope.restrict(&mut source, &mut target);
        let omitted = (self.sharing).omit_others(&published, &mut source, &mut target)?;
        self.unattributed.extend(omitted);
        rules.public_schema.reduce(&mut source, &mut target);
        self.unify_spelling(&source, &mut target).await?;
        translation::confirm_translations(&self.schema_map, &mut source, &target);
        let owners = rules.owners.substitute(&mut source, &mut target);
        let harmless = rules.local.reduce(&mut source, &mut target);
        let common = self.sharing.list_common(&source, &target, &used);
        Ok(SchemaComparison {
            source,
            target,
            owners,
            harmless,
            common,
            quotes: self.quotes.clone(),
        })
    }

    /// Gives the target the source's spelling of each fact that the subscriber reads as the same.
    async fn unify_spelling(
        &self,
        source: &CatalogSchema,
        target: &mut CatalogSchema,
    ) -> Result<(), Stop> {
        for probe in find_respellings(source, target) {
            let [first, second] = &probe.statements;
            let Some(printed) = self.print(first).await? else {
                continue;
            };
            let value = source
                .get(&probe.object)
                .and_then(|one| one.fact(probe.fact));
            if self.print(second).await? == Some(printed)
                && let Some((object, value)) = target.objects.get_mut(&probe.object).zip(value)
            {
                object.facts.insert(probe.fact.to_owned(), value.to_owned());
            }
        }
        Ok(())
    }

    /// The text that a probe selects, or `None` if the subscriber cannot create its object.
    async fn print(&self, probe: &str) -> Result<Option<String>, Stop> {
        let batch = format!("BEGIN; {probe}; ROLLBACK");
        let messages = match self.subscriber.simple_query(&batch).await {
            Err(error) if error.as_db_error().is_some() => {
                self.subscriber.run("ROLLBACK").await?;
                if error.code().is_some_and(|one| INTERRUPTIONS.contains(one)) {
                    return Err(error).or_stop("subscriber");
                }
                return Ok(None);
            }
            messages => messages.or_stop("subscriber")?,
        };
        Ok(messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        }))
    }

    /// Fails if the subscriber lacks one of these quoted roles.
    pub(crate) async fn require_roles(&self, roles: &BTreeSet<String>) -> Result<(), Stop> {
        let select = "SELECT role FROM unnest($1::text[]) role WHERE to_regrole(role) IS NULL";
        let rows = self
            .subscriber
            .fetch_all(select, &[&Vec::from_iter(roles)])
            .await?;
        let missing: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let create = Vec::from_iter(missing.iter().map(|role| format!("CREATE ROLE {role};")));
        let message = format!(
            "the subscriber lacks roles: {}; nothing was changed",
            list(&missing)
        );
        Err(Stop::new(StopKind::SubscriberShape, message)
            .detail("They own objects or hold privileges on the publisher.")
            .hint(format!(
                "If init wrote the SQL, name them with --owner or --role, and run the output of \
                 init --print-sql on each server. Otherwise create them with their attributes, \
                 and repeat the command: {}",
                create.join(" ")
            )))
    }
}

/// Without its publications the scope would be empty, and the schemas would seem equal.
async fn require_publications(config: &Config, publisher: &Session) -> Result<(), Stop> {
    let names = &config.producer.publisher.publications;
    let facts = facts(publisher).await.or_stop("publisher")?;
    let found = publication::existing(publisher, &facts, names).await;
    publication::unpublished(names, &found.or_stop("publisher")?).map_or(Ok(()), Err)
}

async fn read_scope(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<(PublishedScope, SchemaScope), Stop> {
    let published = PublishedScope::read(config, publisher).await?;
    let mut scope = SchemaScope {
        tables: read_tables(config, publisher, &published.tables).await?,
        ..SchemaScope::default()
    };
    let publications = &config.producer.publisher.publications;
    for row in publisher
        .fetch_all(
            &EXCEPTED_TABLES.replace("{exclusions}", EXCLUSIONS),
            &[publications],
        )
        .await?
    {
        scope.excluded.insert(translate_table(config, &row));
    }
    let reader = publisher
        .fetch_one("SELECT quote_ident(current_user)", &[])
        .await?;
    scope.reader = reader.get(0);
    let writers = subscriber.fetch_all(WRITERS, &[]).await?;
    scope.writers = writers.iter().map(|row| row.get(0)).collect();
    Ok((published, scope))
}

/// The row filters and column lists of the `replicated` tables, which must be sorted.
pub(crate) async fn read_tables(
    config: &Config,
    publisher: &Session,
    replicated: &[TableName],
) -> Result<BTreeMap<TableName, ReplicatedTable>, Stop> {
    let select = PARTIAL_TABLES.replace("%s", STREAM_TABLES);
    let rows = publisher
        .fetch_listing(&select, &[&config.producer.publisher.publications])
        .await?;
    let mut tables = BTreeMap::new();
    for row in rows {
        let name = translate_table(config, &row);
        if replicated.binary_search(&name).is_ok() {
            let mut table = ReplicatedTable::default();
            (table.is_filtered, table.unpublished_columns) = (row.get(2), row.get(3));
            table.is_archive = row.get("is_archive");
            tables.insert(name, table);
        }
    }
    Ok(tables)
}

/// The subscriber's name for the table in the first two columns of the publisher's row.
fn translate_table(config: &Config, row: &Row) -> TableName {
    let name = TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
    OnPublisher::new(name).rename(config.schema_map())
}

//! Finds the relations that a promotion is responsible for, from the subscriber's own records.

use std::collections::BTreeSet;

use tokio_postgres::types::Oid;
use walbraid_consumer::table_sync::filled_by;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::extensions::{SCHEDULER_RELATIONS, is_scheduler_name};
use walbraid_subscriber::marks::{known_members, published_tables};

use super::history::SubscriberStream;
use crate::servers::extensions::jobs::JobTable;
use crate::servers::published::ForeignSchemas;

/// The tables with the names in `$1` and `$2` or the OIDs in `$3`, or all if `$4`. Their partition
/// roots and the materialized views of their schemas count too.
const RELATIONS: &str = "
WITH relations AS (
    SELECT c.oid, nspname, relname, relkind, relnamespace, relispartition
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm') AND relpersistence <> 't'
      AND nspname NOT IN ('walbraid', 'walbraid_ddl') AND c.oid NOT IN {scheduler}),
known AS (
    SELECT * FROM relations
    WHERE $4 OR oid IN (SELECT unnest($3::oid[]))
       OR (nspname, relname) IN (SELECT s::name, n::name
                                 FROM unnest($1::text[], $2::text[]) u (s, n)))
SELECT oid, nspname::text, relname::text, relkind <> 'm' FROM relations
WHERE oid IN (SELECT oid FROM known)
   OR oid IN (SELECT pg_partition_root(oid) FROM known WHERE relispartition)
   OR relkind = 'm' AND relnamespace IN (SELECT relnamespace FROM known)";

/// The replicated tables on the subscriber.
pub(super) struct PromotionScope {
    pub(super) tables: Vec<TableName>,
    /// The OIDs of the tables and of the materialized views beside them.
    pub(super) relations: Vec<Oid>,
    pub(super) schemas: BTreeSet<String>,
    pub(super) foreign: ForeignSchemas,
    /// Whether one of the servers is known to have pg_cron.
    pub(super) has_scheduler: bool,
}

impl PromotionScope {
    /// The last inventory can lack the newest tables and names, so three records are combined.
    /// Without any inventory, every table outside the foreign schemas counts.
    pub(super) async fn read(stream: &SubscriberStream) -> Result<Self, Stop> {
        let (sql, config) = (&stream.sql, &stream.config);
        let published = published_tables(sql, &config.stream).await?;
        let is_unknown = published.is_none();
        let filled = filled_by(sql, &config.stream).await?;
        let named = Vec::from_iter(published.into_iter().flatten().chain(filled));
        let foreign = ForeignSchemas::read(config, sql, &named).await?;
        let is_scheduler = |one: &TableName| is_scheduler_name(&one.schema, &one.name);
        let is_scheduler_published = named.iter().any(is_scheduler);
        let named = named.into_iter();
        let (schemas, names): (Vec<_>, Vec<_>) = named.map(|one| (one.schema, one.name)).unzip();
        let members = known_members(sql, &config.stream).await?;
        let oids = Vec::from_iter(members.into_iter().map(|(_, oid)| oid));
        let select = RELATIONS.replace("{scheduler}", SCHEDULER_RELATIONS);
        let rows = sql
            .fetch_all(&select, &[&schemas, &names, &oids, &is_unknown])
            .await?;
        let mut scope = Self {
            tables: Vec::new(),
            relations: Vec::new(),
            schemas: BTreeSet::new(),
            foreign,
            has_scheduler: JobTable::read(sql).await?.is_some(),
        };
        for row in rows {
            let (schema, name, is_table): (&str, &str, bool) = (row.get(1), row.get(2), row.get(3));
            let is_foreign = is_unknown && scope.foreign.contains(schema);
            if !is_foreign && !config.consumer.replication.excludes(schema, name) {
                scope.relations.push(row.get(0));
                scope.schemas.insert(schema.to_owned());
                scope
                    .tables
                    .extend(is_table.then(|| TableName::new(schema, name)));
            }
        }
        // An application's own table of that name is replicated.
        scope.has_scheduler |= is_scheduler_published && !scope.tables.iter().any(is_scheduler);
        Ok(scope)
    }
}
